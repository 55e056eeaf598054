package proto_test

import (
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

func TestEveryOpcodeStatesItsRole(t *testing.T) {
	for i := range 256 {
		op := proto.Opcode(i)
		if least, stated := op.Role(); !stated || least == sheep.RoleStranger {
			t.Errorf("%v states no role: add it to Opcode.Role", op)
		}
	}
}

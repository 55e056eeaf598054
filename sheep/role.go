package sheep

import "fmt"

// A Role says what a connection may ask of a node. Each role may do all that the lower
// ones may. An open node gives every connection the highest role.
type Role uint8

// The roles, as peers have seen them: never renumber.
const (
	RoleStranger Role = 0 // may only prove the cluster key
	RoleClient   Role = 1 // creates, reads and writes disks, and sees the state of the cluster
	RoleAdmin    Role = 2 // deletes disks, and changes nodes and the cluster
	RoleNode     Role = 3 // reads and writes single copies, and forwards requests to owners
)

func (r Role) String() string {
	if r > RoleNode {
		return fmt.Sprintf("role %d", uint8(r))
	}
	return [...]string{"stranger", "client", "admin", "node"}[r]
}

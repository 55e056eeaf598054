package report_test

import (
	"context"
	"errors"
	"math"
	"reflect"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

func TestGetAsksAgainUntilALongReportFits(t *testing.T) {
	var want report.VDIs
	for id := range sheep.VDIID(5000) {
		want.VDIs = append(want.VDIs, report.VDIStatus{VDI: id, Generation: math.MaxUint64, Deadline: proto.Forever})
	}
	table := make(report.Table)
	report.Add(table, func(context.Context, sheep.VDIID) (report.VDIs, error) { return want, nil })
	requests := 0
	got, err := report.Get[report.VDIs](0, func(body [32]byte, into []byte) ([]byte, error) {
		requests++
		return table.Answer(t.Context(), proto.Header{Body: body, DataLen: uint32(len(into))})
	})
	if err != nil || requests < 2 || !reflect.DeepEqual(got, want) {
		t.Errorf("got %d VDIs after %d requests, %v; want all, unchanged, after several", len(got.VDIs), requests, err)
	}
}

func TestWhatGetMakesOfAnswers(t *testing.T) {
	for _, test := range []struct {
		name, answer string
		err, want    error
	}{
		{"an unknown field is ignored", `{"size":1,"colour":"red"}`, nil, nil},
		{"a cut answer is malformed", `{"size":1`, nil, proto.ErrMalformed},
		{"a field of another type is malformed", `{"size":"1"}`, nil, proto.ErrMalformed},
		{"a node that always wants more room is given up", "", sheep.ErrBufferSmall, sheep.ErrBufferSmall},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, err := report.Get[report.Space](0, func([32]byte, []byte) ([]byte, error) { return []byte(test.answer), test.err })
			if !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
		})
	}
}

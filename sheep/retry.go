package sheep

import "errors"

// A Retry is a way to repeat a failed request. Each way belongs to one link of the chain.
type Retry uint8

// The ways to repeat a request.
const (
	NextEpoch    Retry = 1 << iota // the fan-out asks the holders of the epoch that is current by then
	NextOwner                      // a gateway asks whichever gateway owns the VDI by then
	OtherGateway                   // a client fails over to another node
)

// retries says who may retry what. Nobody retries an error that is not listed.
//
// ErrStaleOwner lacks NextEpoch on purpose: the fan-out never refreshes a generation,
// so a deposed owner cannot write. ErrNetwork lacks OtherGateway: a gateway that answers
// with it is alive, and may have applied the request.
var retries = [...]struct {
	err  error
	ways Retry
}{
	{ErrStaleCopy, NextEpoch},
	{ErrAgain, NextEpoch},
	{ErrWaitForFormat, NextEpoch | OtherGateway}, // a node with an empty store says so until it has joined
	{errStaleEpoch, NextEpoch | NextOwner},
	{ErrNetwork, NextEpoch | NextOwner},
	{ErrWaitForJoin, NextEpoch | NextOwner | OtherGateway},
	{ErrShutdown, NextEpoch | NextOwner | OtherGateway},
	{ErrKilled, NextEpoch | NextOwner | OtherGateway},
	{ErrNotOwner, NextOwner},
	{ErrStaleOwner, NextOwner},
	{ErrCluster, NextOwner},
	{ErrStartup, OtherGateway},
}

// MayCure reports whether a request that failed with err may succeed when it is repeated
// in this way. It returns false for nil.
func (r Retry) MayCure(err error) bool {
	if err == nil {
		return false
	}
	for _, row := range retries {
		if row.ways&r != 0 && errors.Is(err, row.err) {
			return true
		}
	}
	return false
}

// Worse returns the error that decides a request to several holders; of equals, the first.
// A lost ownership is final. Otherwise an error that another try may cure comes first. So
// a request fails only when every holder has taken or refused it.
func Worse(a, b error) error {
	if weight(b) > weight(a) {
		return b
	}
	return a
}

func weight(err error) int {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, ErrStaleOwner):
		return 3
	case NextEpoch.MayCure(err):
		return 2
	}
	return 1
}

package wait

import (
	"errors"
	"sync"
	"sync/atomic"
)

// Each calls fn for the items of list, at most width at a time. It returns the joined
// errors when the last call has ended. A single item costs no goroutine.
//
// The first error keeps further calls from starting. Calls that have started run to
// their end, so no request is left half done.
func Each[T any](list []T, width int, fn func(T) error) error {
	if len(list) == 1 {
		return fn(list[0])
	}
	var wg sync.WaitGroup
	var taken atomic.Int64
	end := int64(len(list))
	errs := make([]error, min(width, len(list)))
	for worker := range errs {
		wg.Go(func() {
			for i := taken.Add(1); i <= end; i = taken.Add(1) {
				if errs[worker] = fn(list[i-1]); errs[worker] != nil {
					taken.Store(end)
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

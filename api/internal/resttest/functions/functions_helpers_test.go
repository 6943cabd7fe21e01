package functions_test

import (
	"sync"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// callConcurrently makes n calls at the same time, and counts the responses by status.
func callConcurrently(s *resttest.Shop, n int, next func(i int) apitest.Call) map[int]int {
	var wg sync.WaitGroup
	statuses := make([]int, n)
	for i := range n {
		wg.Go(func() {
			a, err := s.Try(next(i))
			if statuses[i] = a.Status; err != nil || a.Status >= 500 {
				s.T.Errorf("call %d: %v %s", i, err, a.Text)
			}
		})
	}
	wg.Wait()
	counts := map[int]int{}
	for _, status := range statuses {
		counts[status]++
	}
	return counts
}

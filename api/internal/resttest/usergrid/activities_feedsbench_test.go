package usergrid_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
)

func mustRequest(b *testing.B, s *apitest.Server, method, path, body string) apitest.Response {
	a, err := s.Do(method, s.App+path, s.Admin, body)
	if err != nil || a.Status != 200 {
		b.Errorf("%s %s: %v %d %.200s", method, path, err, a.Status, a.Body)
	}
	return a
}

// createFollowedUsers creates a user with n followers for each n in sizes. Each user is named after
// its follower count, such as "star100".
func createFollowedUsers(b *testing.B, s *apitest.Server, sizes ...int) {
	b.Helper()
	most := slices.Max(sizes)
	for from := 0; from < most; from += 500 {
		var users []string
		for i := from; i < min(from+500, most); i++ {
			users = append(users, fmt.Sprintf(`{"username":"fan%d"}`, i))
		}
		mustRequest(b, s, "POST", "/users", "["+strings.Join(users, ",")+"]")
	}
	for _, size := range sizes {
		star := fmt.Sprintf("star%d", size)
		mustRequest(b, s, "POST", "/users", fmt.Sprintf(`{"username":%q,"email":"%s@example.test"}`, star, star))
		var all sync.WaitGroup
		for n := range 32 {
			all.Go(func() {
				for i := n; i < size; i += 32 {
					mustRequest(b, s, "POST", fmt.Sprintf("/users/fan%d/following/users/%s", i, star), "{}")
				}
			})
		}
		all.Wait()
	}
}

const benchActivity = `{"verb":"post","content":"Harvest is in, and it was a good one this year","category":"farm"}`

// BenchmarkPostActivity measures the latency of posts by a single client for several follower
// counts, with and without waiting for delivery.
func BenchmarkPostActivity(b *testing.B) {
	s := apitest.Start(b)
	sizes := []int{0, 100, 1000, 10_000}
	createFollowedUsers(b, s, sizes...)
	for _, size := range sizes {
		for _, sync := range []string{"false", "true"} {
			b.Run(fmt.Sprintf("followers=%d/sync=%s", size, sync), func(b *testing.B) {
				for b.Loop() {
					mustRequest(b, s, "POST", fmt.Sprintf("/users/star%d/activities?sync=%s", size, sync), benchActivity)
				}
				b.StopTimer()
				// Wait for all pending deliveries. Delivery tasks run in order, so one synchronous
				// post is enough.
				mustRequest(b, s, "POST", fmt.Sprintf("/users/star%d/activities?sync=true", size), benchActivity)
			})
		}
	}
}

// BenchmarkReadFeed reads pages of a feed of 2000 activities.
func BenchmarkReadFeed(b *testing.B) {
	s := apitest.Start(b)
	createFollowedUsers(b, s, 1)
	for range 2 {
		mustRequest(b, s, "POST", "/users/star1/activities?sync=true", "["+strings.TrimSuffix(strings.Repeat(benchActivity+",", 1000), ",")+"]")
	}
	for _, limit := range []int{10, 200} {
		for _, path := range []string{"/users/fan0/feed", "/users/star1/activities", "/activities"} {
			b.Run(fmt.Sprintf("%s/limit=%d", strings.ReplaceAll(path[1:], "/", "-"), limit), func(b *testing.B) {
				for b.Loop() {
					if a := mustRequest(b, s, "GET", fmt.Sprintf("%s?limit=%d", path, limit), ""); len(a.Entities()) != limit {
						b.Fatalf("%d entities", len(a.Entities()))
					}
				}
			})
		}
	}
}

// BenchmarkWriteDuringFanOut measures entity writes by a single client, with and without continuous
// delivery of activities to 10,000 followers.
func BenchmarkWriteDuringFanOut(b *testing.B) {
	s := apitest.Start(b)
	createFollowedUsers(b, s, 10_000)
	for _, posts := range []bool{false, true} {
		b.Run(fmt.Sprintf("fan-out=%v", posts), func(b *testing.B) {
			end := make(chan struct{})
			var posting sync.WaitGroup
			if posts {
				posting.Go(func() {
					for {
						select {
						case <-end:
							return
						default:
							mustRequest(b, s, "POST", "/users/star10000/activities?sync=true", benchActivity)
						}
					}
				})
			}
			var took []time.Duration
			n := 0
			for b.Loop() {
				n++
				start := time.Now()
				mustRequest(b, s, "PUT", "/items/one", fmt.Sprintf(`{"n":%d}`, n))
				took = append(took, time.Since(start))
			}
			close(end)
			posting.Wait()
			slices.Sort(took)
			b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "µs-p99")
		})
	}
}

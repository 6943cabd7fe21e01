package usergrid_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func openServer(tb testing.TB, dir string) *apitest.Server {
	tb.Helper()
	s, err := apitest.Open(dir)
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

// BenchmarkRead measures reading an entity by UUID, reading one by name, and listing a page of
// entities. Requests are sent over a socket, so the reported time includes both the client and the
// server.
func BenchmarkRead(b *testing.B) {
	s := apitest.Start(b)
	var id string
	for i := range 1000 {
		a, err := s.Do("POST", s.App+"/items", s.Admin, fmt.Sprintf(`{"name":"n%d","price":3.25,"stock":17,"text":"%s"}`, i, strings.Repeat("x", 180)))
		if err != nil || a.Status != 200 {
			b.Fatal(err, a.Body)
		}
		id = fmt.Sprint(a.Entity()["uuid"])
	}
	for name, path := range map[string]string{"id": "/items/" + id, "name": "/items/n500", "page10": "/items", "page100": "/items?limit=100"} {
		b.Run(name, func(b *testing.B) {
			conn, err := net.Dial("tcp", strings.TrimPrefix(s.URL, "http://"))
			if err != nil {
				b.Fatal(err)
			}
			defer func() { _ = conn.Close() }() // A close error does not affect the benchmark.
			r := bufio.NewReader(conn)
			target := s.App + path
			request := []byte("GET " + target + " HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + s.Admin + "\r\n\r\n")
			b.ReportAllocs()
			for b.Loop() {
				if _, err := conn.Write(request); err != nil {
					b.Fatal(err)
				}
				if err := resttest.SkipResponse(r); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkPermissions measures the cost of loading and checking permissions for a caller with up
// to 100 roles of 50 permissions each, where only the last permission matches.
func BenchmarkPermissions(b *testing.B) {
	for _, roles := range []int{1, 100} {
		b.Run(fmt.Sprintf("roles=%d", roles), func(b *testing.B) {
			s := apitest.Start(b)
			do := func(method, path, body string) {
				b.Helper()
				if a, err := s.Do(method, s.App+path, s.Admin, body); err != nil || a.Status != 200 {
					b.Fatalf("%s %s: %v %s", method, path, err, a.Body)
				}
			}
			do("DELETE", "/roles/default", "")
			do("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
			for i := range roles {
				var list []string
				for j := range 50 {
					list = append(list, fmt.Sprintf(`"get,put:/things%d-%d/*"`, i, j))
				}
				do("POST", "/users/ana/roles", fmt.Sprintf(`{"name":"r%d"}`, i))
				do("POST", fmt.Sprintf("/roles/r%d/permissions", i), `{"permission":[`+strings.Join(list, ",")+`]}`)
			}
			do("POST", fmt.Sprintf("/roles/r%d/permissions", roles-1), `{"permission":"get:/items/*"}`)
			ctx := b.Context()
			dir := s.Directory
			app, err := dir.Application(ctx, "acme", "sandbox")
			if err != nil {
				b.Fatal(err)
			}
			a, err := s.Do("POST", s.App+"/token", "", `{"grant_type":"password","username":"ana","password":"sunny-day-1"}`)
			if err != nil {
				b.Fatal(err)
			}
			token := fmt.Sprint(a.Fields["access_token"])
			p, err := dir.Authenticate(ctx, directory.Credentials{AccessToken: token})
			if err != nil {
				b.Fatal(err)
			}
			path := []string{"items", "hammer"}
			b.ReportAllocs()
			for b.Loop() {
				access, err := dir.Access(ctx, p, &app.Application.Application, app.Number)
				if err != nil || !access.May(auth.Get, path) {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkCounters compares increments of one heavily used counter with updates of ordinary
// entities, using 64 connections. It measures four workloads: creating events, applying an existing
// event's increments again with PUT, updating one shared entity, and updating a separate entity on
// each connection.
func BenchmarkCounters(b *testing.B) {
	s := apitest.Start(b)
	const connections = 64
	const event = "b11217fc-9d3a-11e7-b24e-699740088e05"
	put := func(path, body string) {
		if a, err := s.Do("PUT", s.App+path, s.Admin, body); err != nil || a.Status != 200 {
			b.Fatal(err, a.Body)
		}
	}
	put("/events/"+event, `{"timestamp":1500000000000}`)
	for i := range connections {
		put(fmt.Sprintf("/items/n%d", i), `{"price":3.25,"stock":17}`)
	}
	for _, kind := range []struct {
		name string
		send func(connection, n int) (method, path, body string)
	}{
		{"post-event", func(int, int) (string, string, string) {
			return "POST", "/events", `{"timestamp":1500000000000,"counters":{"ad_clicks":1}}`
		}},
		{"put-event", func(int, int) (string, string, string) {
			return "PUT", "/events/" + event, `{"timestamp":1500000000000,"counters":{"ad_clicks":1}}`
		}},
		{"update-one", func(_, n int) (string, string, string) {
			return "PUT", "/items/n0", fmt.Sprintf(`{"stock":%d}`, n)
		}},
		{"update-each", func(c, n int) (string, string, string) {
			return "PUT", fmt.Sprintf("/items/n%d", c), fmt.Sprintf(`{"stock":%d}`, n)
		}},
	} {
		b.Run(kind.name, func(b *testing.B) {
			var next atomic.Int64
			b.SetParallelism((connections + runtime.GOMAXPROCS(0) - 1) / runtime.GOMAXPROCS(0))
			b.RunParallel(func(pb *testing.PB) {
				c := int(next.Add(1)-1) % connections
				conn, err := net.Dial("tcp", strings.TrimPrefix(s.URL, "http://"))
				if err != nil {
					b.Error(err)
					return
				}
				defer func() { _ = conn.Close() }() // A close error does not affect the benchmark.
				r := bufio.NewReader(conn)
				for n := 0; pb.Next(); n++ {
					method, path, body := kind.send(c, n)
					if _, err := fmt.Fprintf(conn, "%s %s%s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
						method, s.App, path, s.Admin, len(body), body); err != nil {
						b.Error(err)
						return
					}
					if err := resttest.SkipResponse(r); err != nil {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}

// BenchmarkRules measures the overhead of row-level rules. It compares listing a page under a read
// rule with running the equivalent query, and creating an entity with and without a rule of four
// comparisons. The requests alternate, and their median latencies are compared.
func BenchmarkRules(b *testing.B) {
	s := apitest.Start(b)
	do := func(method, path, token, body string) apitest.Response {
		a, err := s.Do(method, s.App+path, token, body)
		if err != nil || a.Status != 200 {
			b.Fatal(err, a.Body)
		}
		return a
	}
	ana := fmt.Sprint(do("POST", "/users", s.Admin, `{"username":"ana","password":"ana-secret"}`).Entity()["uuid"])
	token := fmt.Sprint(do("POST", "/token", "", `{"grant_type":"password","username":"ana","password":"ana-secret"}`).Fields["access_token"])
	for i := range 1000 {
		owner := "somebody"
		if i%5 == 0 {
			owner = ana
		}
		for _, collection := range []string{"/plains", "/ruleds"} {
			do("POST", collection, s.Admin, fmt.Sprintf(`{"name":"n%d","owner":%q,"price":3.25,"text":"%s"}`, i, owner, strings.Repeat("x", 180)))
		}
	}
	do("PUT", "/ruleds/_settings", s.Admin, `{"rules":{"read":"owner = ${user}","create":"owner = ${user} and price > 1 and (stock < 5 or not free = true)"}}`)
	request := func(method, target, body string) string {
		return fmt.Sprintf("%s %s%s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\n\r\n%s", method, s.App, target, token, len(body), body)
	}
	made := fmt.Sprintf(`{"owner":%q,"price":3.25,"stock":3,"text":"%s"}`, ana, strings.Repeat("x", 180))
	for _, tc := range []struct{ name, plain, ruled string }{
		{"page", request("GET", "/plains?limit=100&ql=owner='"+ana+"'", ""), request("GET", "/ruleds?limit=100", "")},
		{"create", request("POST", "/plains", made), request("POST", "/ruleds", made)},
	} {
		b.Run(tc.name, func(b *testing.B) {
			conn, err := net.Dial("tcp", strings.TrimPrefix(s.URL, "http://"))
			if err != nil {
				b.Fatal(err)
			}
			defer func() { _ = conn.Close() }() // A close error does not affect the benchmark.
			r := bufio.NewReader(conn)
			var took [2][]time.Duration
			for b.Loop() {
				for i, text := range []string{tc.plain, tc.ruled} {
					begin := time.Now()
					if _, err := io.WriteString(conn, text); err != nil {
						b.Fatal(err)
					}
					if err := resttest.SkipResponse(r); err != nil {
						b.Fatal(err)
					}
					took[i] = append(took[i], time.Since(begin))
				}
			}
			slices.Sort(took[0])
			slices.Sort(took[1])
			b.ReportMetric(float64(took[1][len(took[1])/2])/float64(took[0][len(took[0])/2]), "ruled/plain")
		})
	}
}

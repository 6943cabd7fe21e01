package functions_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// otherTenant creates a second organization on r's server and returns a client authenticated as its
// administrator.
func otherTenant(r *apitest.Rest) *apitest.Rest {
	r.Helper()
	for _, step := range [][2]string{{"/management/users/me/orgs", `{"organization":"other"}`}, {"/management/orgs/other/apps", `{"name":"app"}`}} {
		if a, err := r.Do("POST", step[0], r.Admin, step[1]); err != nil || a.Status != 200 {
			r.Fatal(err, a.Body)
		}
	}
	s := *r.Server
	s.App = "/other/app"
	return &apitest.Rest{T: r.T, Server: &s, Token: r.Admin}
}

// dial sends a GET request without reading the response. It connects from the address 127.0.0.x,
// where x is the given byte.
func dial(r *apitest.Rest, host byte, path, accept string) net.Conn {
	r.Helper()
	conn, err := r.Dial(r.Context(), net.IPv4(127, 0, 0, host))
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() { _ = conn.Close() })
	head := fmt.Sprintf("GET %s%s HTTP/1.1\r\nHost: x\r\nAccept: %s\r\n", r.App, path, accept)
	if r.Token != "" {
		head += "Authorization: Bearer " + r.Token + "\r\n"
	}
	if _, err := io.WriteString(conn, head+"\r\n"); err != nil {
		r.Fatal(err)
	}
	return conn
}

// accepted opens a stream and reports whether it received a message instead of a rejection.
func accepted(r *apitest.Rest, host byte, path string) bool {
	r.Helper()
	for in := bufio.NewReader(dial(r, host, path, "text/event-stream")); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			r.Fatal(err)
		}
		if strings.HasPrefix(line, "data: ") || line == ": overloaded\n" {
			return line[0] == 'd'
		}
	}
}

func alternatives(n int, format string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(list, " or ")
}

func TestStreamSlotsAreSharedByAddressAndApplication(t *testing.T) {
	t.Parallel()
	const slots, path = 30, "/things/_changes"
	for name, tc := range map[string]struct {
		accounts, addresses, limit int
	}{
		"many accounts":  {accounts: 6, addresses: 1, limit: slots * 2 / 3},
		"many addresses": {accounts: 1, addresses: slots, limit: slots * 4 / 5},
	} {
		t.Run(name, func(t *testing.T) {
			r := startDirect(t, func(c *server.Config) { c.API.Streams = slots })
			other, open := otherTenant(r), 0
			for account := range tc.accounts {
				user := fmt.Sprint("user", account)
				r.OK("POST", "/users", fmt.Sprintf(`{"username":%q,"password":"long-secret"}`, user))
				caller := r.As(r.Login(r.App, user, "long-secret"))
				for host := range tc.addresses {
					for accepted(caller, byte(1+host), path) {
						open++
					}
				}
			}
			if open > tc.limit || open < slots/2 {
				t.Errorf("%d of %d slots are taken, want at most %d", open, slots, tc.limit)
			}
			if !accepted(other, 1, path) || !accepted(other, 200, path) {
				t.Error("another application's stream was rejected")
			}
		})
	}
}

func TestConditionsOfIdleStreamsAreBounded(t *testing.T) {
	t.Parallel()
	r := startDirect(t, func(c *server.Config) { c.MemoryBytes = 16 << 20 })
	path := "/things/_changes?ql=" + url.QueryEscape(alternatives(500, "p%d=1"))
	open := 0
	for open < 20 && accepted(r, 1, path) {
		open++
	}
	if open == 0 || open == 20 {
		t.Errorf("%d streams with large conditions were accepted", open)
	}
	r.OK("PUT", "/others/a", `{"text":"`+strings.Repeat("x", 80<<10)+`"}`) // The streams leave memory for requests.
	if !accepted(r, 1, "/things/_changes?ql=p=1") || !accepted(otherTenant(r), 1, path) {
		t.Error("a small condition or another tenant was rejected")
	}
}

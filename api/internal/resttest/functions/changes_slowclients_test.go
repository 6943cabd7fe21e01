package functions_test

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestUnreadMessagesAreBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("sends an entity of 4.9 MB to 30 stalled clients")
	}
	t.Parallel()
	const clients, pool = 10, 96 << 20
	for _, kind := range []string{"first message", "later message", "single request"} {
		t.Run(kind, func(t *testing.T) {
			r := startDirect(t, func(c *server.Config) {
				c.MemoryBytes, c.Changes.Timeout, c.API.WriteTimeout, c.API.RequestTimeout = pool, time.Hour, time.Hour, time.Hour
			})
			other, accept := otherTenant(r), "text/event-stream"
			if kind == "single request" {
				accept = "application/json"
			}
			body := largeText
			if kind == "later message" {
				body = "{}"
			}
			r.OK("PUT", "/things/a", body)
			var conns []net.Conn
			for i := range clients { // Use different conditions, so that the clients cannot share a message.
				conns = append(conns, dial(r, 1, "/things/_changes?ql="+url.QueryEscape(fmt.Sprint("not n = ", i)), accept))
			}
			if kind == "later message" {
				waittest.Until(t, "the streams are open", func() bool { return metric(r, "changes_streams") == clients })
				r.OK("PUT", "/things/a", largeText)
			}
			waittest.Until(t, "messages wait for memory", func() bool { return metric(r, "changes_memory_waits_total") > 0 })
			if used := metric(r, `pool_used{pool="memory_bytes"}`); used > pool*2/3 {
				t.Errorf("one address holds %d of %d bytes", used, pool)
			}

			other.OK("PUT", "/things/b", `{"text":"`+strings.Repeat("y", 1<<20)+`"}`)
			s := streamOf(resttest.Follow(other, "things", ""))
			s.readUntil(listResult(other, "things", ""))
			_ = s.body.Close()

			// Once the stalled clients start reading, each of them must receive the large entity.
			done := make(chan error)
			for _, conn := range conns {
				go func() {
					_, err := io.CopyN(io.Discard, conn, int64(len(largeText)))
					_ = conn.Close()
					done <- err
				}()
			}
			for range conns {
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
			r.OK("DELETE", "/things/a", "") // This write makes the streams notice that their clients have disconnected.
			other.OK("DELETE", "/things/b", "")
			waittest.Until(t, "all memory is released", func() bool {
				return metric(r, `pool_used{pool="memory_bytes"}`) == 0
			})
		})
	}
}

func TestExpensiveLiveQueriesDoNotBlockOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("evaluates expensive conditions against an entity of 4.9 MB")
	}
	t.Parallel()
	const clients = 8
	r := startDirect(t, func(c *server.Config) { c.API.RequestTimeout = 10 * time.Minute })
	other := otherTenant(r)
	r.OK("PUT", "/things/a", `{}`)
	cheap := streamOf(resttest.Follow(r, "things", "n = 1"))
	defer func() { _ = cheap.body.Close() }()
	cheap.readUntil(map[string]string{})
	for i := range clients {
		if !accepted(r, byte(2+i), "/things/_changes?ql="+url.QueryEscape(fmt.Sprint(expensiveCondition, " or n = -", i))) {
			t.Fatal("stream rejected")
		}
	}
	r.OK("PUT", "/things/a", largeText)
	r.OK("PUT", "/things/b", `{"n":1}`)
	waittest.Until(t, "the streams evaluate their own conditions", func() bool { return metric(r, "changes_behind") >= clients })

	other.OK("PUT", "/things/c", `{}`)
	s := streamOf(resttest.Follow(other, "things", ""))
	defer func() { _ = s.body.Close() }()
	s.readUntil(listResult(other, "things", ""))
	other.OK("PUT", "/things/d", `{}`)
	s.readUntil(listResult(other, "things", ""))
	cheap.readUntil(listResult(r, "things", "n = 1"))
	if n := metric(r, "changes_behind"); n < clients {
		t.Errorf("only %d expensive streams are still working", n)
	}
}

// TestSlowClient verifies that a client that stops reading for a while does not delay other clients
// and eventually has the correct result. The test writes far more data than the socket buffers can
// hold.
func TestSlowClient(t *testing.T) {
	if testing.Short() {
		t.Skip("streams 24 entities of 500 KB to two clients")
	}
	r := apitest.NewRest(t)
	slow, quick := streamOf(resttest.Follow(r, "things", "")), streamOf(resttest.Follow(r, "things", ""))
	defer func() { _, _ = slow.body.Close(), quick.body.Close() }()
	text := strings.Repeat("x", 500_000)
	for n := range 24 {
		r.OK("PUT", fmt.Sprint("/things/a", n%4), fmt.Sprintf(`{"n":%d,"text":%q}`, n, text))
		if !quick.next() {
			t.Fatal("the fast client's stream was closed")
		}
	}
	r.OK("DELETE", "/things/a0", "")
	want := listResult(r, "things", "")
	quick.readUntil(want)
	for !slow.Complete || !maps.Equal(slow.Rows, want) {
		if !slow.next() { // On a slow machine, the server may have timed out and closed the stream.
			_ = slow.body.Close()
			slow = streamOf(slow.LiveClient)
		}
	}
	if slow.MessageCount >= quick.MessageCount {
		t.Errorf("slow client received %d messages, fast client received %d", slow.MessageCount, quick.MessageCount)
	}
}

// metric returns the value of the named metric. The name omits the "trellis_" prefix.
func metric(r *apitest.Rest, name string) int {
	r.Helper()
	text, err := r.Metrics()
	if err != nil {
		r.Fatal(err)
	}
	_, rest, _ := strings.Cut(text, "\ntrellis_"+name+" ")
	line, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.ParseFloat(line, 64)
	if err != nil {
		r.Fatalf("%s: %v", name, err)
	}
	return int(n)
}

// expensiveCondition is a condition that takes many seconds to evaluate against an entity that
// contains largeText.
var expensiveCondition = alternatives(200, "text='*x?x?x?y%d*'")

// largeText is a JSON body larger than the socket buffers, so a message that contains it stays in
// memory until the client reads it.
var largeText = `{"text":"` + strings.Repeat("x", 4_900_000) + `"}`

// TestLargeEntityInManyQueries verifies that a change that matches many queries of a feed does not
// produce one huge message.
func TestLargeEntityInManyQueries(t *testing.T) {
	const queries = 20
	r := apitest.NewRest(t)
	r.OK("PUT", "/things/a", `{}`)
	c := &resttest.LiveClient{Client: r, Path: "/_changes?" + strings.Repeat("on=things:n=1&", queries)}
	c.CatchUp()
	r.OK("PUT", "/things/a", `{"n":1,"text":"`+strings.Repeat("x", 900_000)+`"}`)
	for len(c.Rows) < queries {
		if m := c.Poll(0); len(m.Changes) > 2 {
			t.Fatalf("a message has %d large entities", len(m.Changes))
		}
	}
}

package functions_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// startConfigured starts a server with a modified configuration for the duration of the test.
func startConfigured(t *testing.T, edit func(*server.Config)) *apitest.Rest {
	t.Helper()
	return resttest.StartWith(t, apitest.Options{Config: edit})
}

// startDirect is like [startConfigured], but the client connects directly to the node, so that the
// test can inspect that node's resource use.
func startDirect(t *testing.T, edit func(*server.Config)) *apitest.Rest {
	t.Helper()
	return resttest.StartWith(t, apitest.Options{Direct: true, Config: edit})
}

// startSingleReplica starts three nodes, only one of which has a replica of the application. The
// keep-alive interval is one hour, so tests cannot depend on periodic checks.
func startSingleReplica(t *testing.T) *apitest.Rest {
	t.Helper()
	t.Parallel()
	s, err := apitest.StartCluster(t, func(c *server.Config) { c.Node.Replication, c.Changes.KeepAliveInterval = 1, time.Hour }).NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	return &apitest.Rest{T: t, Server: s}
}

// stream is an open stream of server-sent events.
type stream struct {
	*resttest.LiveClient
	body io.ReadCloser
	in   *bufio.Reader
}

func streamOf(c *resttest.LiveClient) *stream {
	c.Client.Helper()
	at := c.Client.URL
	if c.Client.Cluster != nil { // Connect to any node of the cluster.
		at = c.Client.Cluster.Servers[c.MessageCount%len(c.Client.Cluster.Servers)].URL
	}
	req, err := http.NewRequestWithContext(c.Client.Context(), "GET", at+c.Client.App+c.Path, nil)
	if err != nil {
		c.Client.Fatal(err)
	}
	req.Header.Set("Accept", "text/event-stream")
	if c.Client.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Client.Token)
	}
	if c.Position != "" {
		req.Header.Set("Last-Event-ID", c.Position)
	}
	res, err := c.Client.RoundTrip(req)
	if err != nil {
		c.Client.Fatal(err)
	}
	if res.StatusCode != 200 || res.Header.Get("Content-Type") != "text/event-stream" {
		body, _ := io.ReadAll(res.Body)
		c.Client.Fatalf("%s: %d %s %s", c.Path, res.StatusCode, res.Header, body)
	}
	return &stream{LiveClient: c, body: res.Body, in: bufio.NewReader(res.Body)}
}

// next reads one event. It returns false at the end of the stream.
func (s *stream) next() bool {
	var m *resttest.LiveMessage
	id := ""
	for {
		line, err := s.in.ReadString('\n')
		if err != nil {
			return false
		}
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		switch name {
		case "id":
			id = value
		case "data":
			m = new(resttest.LiveMessage)
			if err := json.Unmarshal([]byte(value), m); err != nil {
				s.Client.Fatalf("%s: %v", value, err)
			}
		case "":
			if id != "" {
				s.Position = id
			}
			if m != nil {
				s.Apply(m)
			}
			return true
		}
	}
}

// readUntil reads events until the client's result equals want.
func (s *stream) readUntil(want map[string]string) {
	s.Client.Helper()
	for !s.Complete || !maps.Equal(s.Rows, want) {
		if !s.next() {
			s.Client.Fatalf("stream closed with result %v, want %v", s.Rows, want)
		}
	}
}

// listResult returns the result of an ordinary list request with the given query.
func listResult(r *apitest.Rest, collection, ql string) map[string]string {
	r.Helper()
	rows := map[string]string{}
	for _, e := range r.OK("GET", "/"+collection+"?limit=1000&ql="+url.QueryEscape(ql), "").Entities() {
		rows[fmt.Sprint(0, e["uuid"])] = resttest.FormatRow(e)
	}
	return rows
}

// TestFeed verifies that both streaming and polling clients track the result of a query, on every
// node.
func TestFeed(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		r.OK("POST", "/todos", `[{"name":"milk","done":false},{"name":"bread","done":true}]`)
		polls := resttest.Follow(r, "todos", "done = false")
		polls.CatchUp()
		if len(polls.Rows) != 1 || polls.Resets != 1 {
			t.Fatalf("%v after %d resets", polls.Rows, polls.Resets)
		}
		s := streamOf(resttest.Follow(r, "todos", "done = false"))
		defer func() { _ = s.body.Close() }()
		s.readUntil(listResult(r, "todos", "done = false"))
		for _, change := range [][3]string{
			{"PUT", "/todos/bread", `{"done":false}`}, {"PUT", "/todos/milk", `{"done":true}`}, {"POST", "/todos", `{"name":"eggs","done":false}`},
			{"DELETE", "/todos/bread", ""}, {"PUT", "/todos/eggs", `{"much":5}`},
		} {
			r.OK(change[0], change[1], change[2])
			want := listResult(r, "todos", "done = false")
			s.readUntil(want)
			for !maps.Equal(polls.Rows, want) {
				polls.Poll(10)
			}
		}
		if s.Resets != 1 || polls.Resets != 1 {
			t.Errorf("%d and %d resets", s.Resets, polls.Resets)
		}
	})
}

// TestSubscribeBeforeCollectionExists verifies that a subscriber receives the entities of a
// collection that is created after the subscription.
func TestSubscribeBeforeCollectionExists(t *testing.T) {
	r := apitest.NewRest(t)
	s := streamOf(resttest.Follow(r, "later", ""))
	defer func() { _ = s.body.Close() }()
	s.readUntil(map[string]string{})
	r.OK("POST", "/later", `{"name":"a"}`)
	s.readUntil(listResult(r, "later", ""))
	r.OK("POST", "/later", `{"name":"b"}`)
	s.readUntil(listResult(r, "later", ""))
	if s.Resets != 2 {
		t.Errorf("%d resets", s.Resets)
	}
}

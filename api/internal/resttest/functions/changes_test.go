package resttest_test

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
	"github.com/trellisdb/trellis/api/server"
)

// startConfigured starts a server with a modified configuration for the duration of the test.
func startConfigured(t *testing.T, edit func(*server.Config)) *apitest.Rest {
	t.Helper()
	return startWith(t, apitest.Options{Config: edit})
}

// startDirect is like [startConfigured], but the client connects directly to the node, so that the
// test can inspect that node's resource use.
func startDirect(t *testing.T, edit func(*server.Config)) *apitest.Rest {
	t.Helper()
	return startWith(t, apitest.Options{Direct: true, Config: edit})
}

func startWith(t *testing.T, opts apitest.Options) *apitest.Rest {
	t.Helper()
	return &apitest.Rest{T: t, Server: apitest.StartWith(t, opts)}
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

// formatRow formats an entity as a string for comparing results.
func formatRow(e map[string]any) string {
	return fmt.Sprint(e["name"], apitest.Metadata(e), apitest.Props(e))
}

// message is a live query message as decoded by a client.
type message struct {
	Reset   bool `json:"reset"`
	Changes []struct {
		On  int            `json:"on"`
		Set map[string]any `json:"set"`
		Out string         `json:"out"`
	} `json:"changes"`
	More     bool   `json:"more"`
	Position string `json:"position"`
}

// liveClient is a minimal live query client that maintains query results from the messages that it
// receives.
type liveClient struct {
	r            *apitest.Rest
	path         string // request path, including the query string
	rows         map[string]string
	position     string
	resets       int
	messageCount int  // number of messages received
	complete     bool // true if the last message had "more": false
}

func (c *liveClient) apply(m *message) {
	if m.Reset {
		c.rows = map[string]string{}
		c.resets++
	}
	for _, change := range m.Changes {
		if change.Set == nil {
			delete(c.rows, fmt.Sprint(change.On, change.Out))
			continue
		}
		c.rows[fmt.Sprint(change.On, change.Set["uuid"])] = formatRow(change.Set)
	}
	c.complete = !m.More
	c.messageCount++
}

// poll sends one request, which waits up to the given number of seconds for a change.
func (c *liveClient) poll(wait int) *message {
	c.r.Helper()
	path := c.path + "&wait=" + fmt.Sprint(wait) + "&since=" + url.QueryEscape(c.position)
	a := c.r.Request("GET", path, "")
	// Retry while the server is temporarily unavailable.
	for end := time.Now().Add(time.Minute); a.Status == http.StatusServiceUnavailable && time.Now().Before(end); {
		a = c.r.Request("GET", path, "")
	}
	var m message
	if err := json.Unmarshal([]byte(a.Body), &m); err != nil || a.Status != 200 || m.Position == "" {
		c.r.Fatalf("%s: %d %s", c.path, a.Status, a.Body)
	}
	c.apply(&m)
	c.position = m.Position
	return &m
}

// catchUp polls until the client's result is a consistent snapshot.
func (c *liveClient) catchUp() {
	c.r.Helper()
	for c.poll(0); !c.complete; {
		c.poll(0)
	}
}

// stream is an open stream of server-sent events.
type stream struct {
	*liveClient
	body io.ReadCloser
	in   *bufio.Reader
}

func (c *liveClient) stream() *stream {
	c.r.Helper()
	at := c.r.URL
	if c.r.Cluster != nil { // Connect to any node of the cluster.
		at = c.r.Cluster.Servers[c.messageCount%len(c.r.Cluster.Servers)].URL
	}
	req, err := http.NewRequestWithContext(c.r.Context(), "GET", at+c.r.App+c.path, nil)
	if err != nil {
		c.r.Fatal(err)
	}
	req.Header.Set("Accept", "text/event-stream")
	if c.r.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.r.Token)
	}
	if c.position != "" {
		req.Header.Set("Last-Event-ID", c.position)
	}
	res, err := c.r.RoundTrip(req)
	if err != nil {
		c.r.Fatal(err)
	}
	if res.StatusCode != 200 || res.Header.Get("Content-Type") != "text/event-stream" {
		body, _ := io.ReadAll(res.Body)
		c.r.Fatalf("%s: %d %s %s", c.path, res.StatusCode, res.Header, body)
	}
	return &stream{liveClient: c, body: res.Body, in: bufio.NewReader(res.Body)}
}

// next reads one event. It returns false at the end of the stream.
func (s *stream) next() bool {
	var m *message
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
			m = new(message)
			if err := json.Unmarshal([]byte(value), m); err != nil {
				s.r.Fatalf("%s: %v", value, err)
			}
		case "":
			if id != "" {
				s.position = id
			}
			if m != nil {
				s.apply(m)
			}
			return true
		}
	}
}

// readUntil reads events until the client's result equals want.
func (s *stream) readUntil(want map[string]string) {
	s.r.Helper()
	for !s.complete || !maps.Equal(s.rows, want) {
		if !s.next() {
			s.r.Fatalf("stream closed with result %v, want %v", s.rows, want)
		}
	}
}

// listResult returns the result of an ordinary list request with the given query.
func listResult(r *apitest.Rest, collection, ql string) map[string]string {
	r.Helper()
	rows := map[string]string{}
	for _, e := range r.OK("GET", "/"+collection+"?limit=1000&ql="+url.QueryEscape(ql), "").Entities() {
		rows[fmt.Sprint(0, e["uuid"])] = formatRow(e)
	}
	return rows
}

func follow(r *apitest.Rest, collection, ql string) *liveClient {
	return &liveClient{r: r, path: "/" + collection + "/_changes?ql=" + url.QueryEscape(ql)}
}

// TestFeed verifies that both streaming and polling clients track the result of a query, on every
// node.
func TestFeed(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		r.OK("POST", "/todos", `[{"name":"milk","done":false},{"name":"bread","done":true}]`)
		polls := follow(r, "todos", "done = false")
		polls.catchUp()
		if len(polls.rows) != 1 || polls.resets != 1 {
			t.Fatalf("%v after %d resets", polls.rows, polls.resets)
		}
		s := follow(r, "todos", "done = false").stream()
		defer func() { _ = s.body.Close() }()
		s.readUntil(listResult(r, "todos", "done = false"))
		for _, change := range [][3]string{
			{"PUT", "/todos/bread", `{"done":false}`}, {"PUT", "/todos/milk", `{"done":true}`}, {"POST", "/todos", `{"name":"eggs","done":false}`},
			{"DELETE", "/todos/bread", ""}, {"PUT", "/todos/eggs", `{"much":5}`},
		} {
			r.OK(change[0], change[1], change[2])
			want := listResult(r, "todos", "done = false")
			s.readUntil(want)
			for !maps.Equal(polls.rows, want) {
				polls.poll(10)
			}
		}
		if s.resets != 1 || polls.resets != 1 {
			t.Errorf("%d and %d resets", s.resets, polls.resets)
		}
	})
}

// TestSubscribeBeforeCollectionExists verifies that a subscriber receives the entities of a
// collection that is created after the subscription.
func TestSubscribeBeforeCollectionExists(t *testing.T) {
	r := apitest.NewRest(t)
	s := follow(r, "later", "").stream()
	defer func() { _ = s.body.Close() }()
	s.readUntil(map[string]string{})
	r.OK("POST", "/later", `{"name":"a"}`)
	s.readUntil(listResult(r, "later", ""))
	r.OK("POST", "/later", `{"name":"b"}`)
	s.readUntil(listResult(r, "later", ""))
	if s.resets != 2 {
		t.Errorf("%d resets", s.resets)
	}
}

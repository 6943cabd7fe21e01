package resttest

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
)

type resultChange struct {
	On    int
	Reset bool
	Set   map[string]any
	Index *int
	Out   string
	Rows  json.RawMessage
}

// LiveResult is a client's copy of the result of one query.
type LiveResult struct {
	Entities []map[string]any
	Rows     string
	Resets   int
}

// Subscriber follows several queries on one stream, and can reconnect with other queries. A query
// can end with "|" and its expansions.
type Subscriber struct {
	Client *apitest.Rest
	Strict bool
	// OnMoment, if not nil, is called with the lock held whenever the results are consistent.
	OnMoment func(results map[string]*LiveResult)
	Stop     func()

	Mu       sync.Mutex
	Results  map[string]*LiveResult
	Position string
	Complete bool
	Connects int
}

func (s *Subscriber) apply(data string, on []string) {
	var m struct {
		Reset, More bool
		Changes     []resultChange
	}
	if err := json.Unmarshal([]byte(data), &m); err != nil {
		s.Client.Errorf("%v: %s", err, data)
	}
	for i := 0; m.Reset && i < len(on); i++ {
		m.Changes = slices.Insert(m.Changes, 0, resultChange{On: i, Reset: true})
	}
	for _, c := range m.Changes {
		r := s.Results[on[c.On]]
		if c.Reset {
			*r = LiveResult{Resets: r.Resets + 1}
		} else if c.Rows != nil && r.Rows == string(c.Rows) {
			s.Client.Errorf("unchanged rows were sent again: %s", data)
		}
		r.Rows = string(c.Rows)
		r.Entities = slices.DeleteFunc(r.Entities, func(e map[string]any) bool { return e["uuid"] == c.Out || e["uuid"] == c.Set["uuid"] })
	}
	for _, c := range m.Changes {
		if r := s.Results[on[c.On]]; c.Index != nil {
			r.Entities = slices.Insert(r.Entities, *c.Index, c.Set)
		} else if c.Set != nil {
			r.Entities = append(r.Entities, c.Set)
		}
	}
	s.Complete = !m.More
	if s.Complete && s.OnMoment != nil {
		s.OnMoment(s.Results)
	}
}

// Read applies the messages of a stream with the given queries until the stream ends.
func (s *Subscriber) Read(in *bufio.Reader, on []string) {
	for event := map[string]string{}; ; {
		line, err := in.ReadString('\n')
		if err != nil {
			return
		}
		if name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": "); name != "" {
			event[name] = value
			continue
		}
		s.Mu.Lock()
		if event["id"] != "" {
			s.Position = event["id"]
		}
		if event["data"] != "" {
			s.apply(event["data"], on)
		}
		s.Mu.Unlock()
		clear(event)
	}
}

// FormatRow formats an entity as a string for comparing results.
func FormatRow(e map[string]any) string {
	return fmt.Sprint(e["name"], apitest.Metadata(e), apitest.Props(e))
}

// LiveMessage is a live query message as decoded by a client.
type LiveMessage struct {
	Reset   bool `json:"reset"`
	Changes []struct {
		On  int            `json:"on"`
		Set map[string]any `json:"set"`
		Out string         `json:"out"`
	} `json:"changes"`
	More     bool   `json:"more"`
	Position string `json:"position"`
}

// LiveClient is a minimal live query client that maintains query results from the messages that it
// receives.
type LiveClient struct {
	Client       *apitest.Rest
	Path         string // request path, including the query string
	Rows         map[string]string
	Position     string
	Resets       int
	MessageCount int  // number of messages received
	Complete     bool // true if the last message had "more": false
}

// Apply updates the client's result with a message.
func (c *LiveClient) Apply(m *LiveMessage) {
	if m.Reset {
		c.Rows = map[string]string{}
		c.Resets++
	}
	for _, change := range m.Changes {
		if change.Set == nil {
			delete(c.Rows, fmt.Sprint(change.On, change.Out))
			continue
		}
		c.Rows[fmt.Sprint(change.On, change.Set["uuid"])] = FormatRow(change.Set)
	}
	c.Complete = !m.More
	c.MessageCount++
}

// Poll sends one request, which waits up to the given number of seconds for a change.
func (c *LiveClient) Poll(wait int) *LiveMessage {
	c.Client.Helper()
	path := c.Path + "&wait=" + fmt.Sprint(wait) + "&since=" + url.QueryEscape(c.Position)
	a := c.Client.Request("GET", path, "")
	// Retry while the server is temporarily unavailable.
	for end := time.Now().Add(time.Minute); a.Status == http.StatusServiceUnavailable && time.Now().Before(end); {
		a = c.Client.Request("GET", path, "")
	}
	var m LiveMessage
	if err := json.Unmarshal([]byte(a.Body), &m); err != nil || a.Status != 200 || m.Position == "" {
		c.Client.Fatalf("%s: %d %s", c.Path, a.Status, a.Body)
	}
	c.Apply(&m)
	c.Position = m.Position
	return &m
}

// CatchUp polls until the client's result is a consistent snapshot.
func (c *LiveClient) CatchUp() {
	c.Client.Helper()
	for c.Poll(0); !c.Complete; {
		c.Poll(0)
	}
}

// Follow returns a client for a live query. It sends no request.
func Follow(r *apitest.Rest, collection, ql string) *LiveClient {
	return &LiveClient{Client: r, Path: "/" + collection + "/_changes?ql=" + url.QueryEscape(ql)}
}

// OpenStream starts a live query and waits for its first message.
func OpenStream(w *apitest.World, token string) io.Reader {
	w.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	w.T.Cleanup(cancel)
	req, _ := http.NewRequestWithContext(ctx, "GET", w.URL+"/acme/shop/notes/_changes?access_token="+token, nil)
	req.Header.Set("Accept", "text/event-stream")
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil || resp.StatusCode != 200 {
		w.T.Fatalf("open stream: %v, %v", resp, err)
	}
	w.T.Cleanup(func() { _ = resp.Body.Close() })
	stream := bufio.NewReader(resp.Body)
	for line := ""; line != "\n"; {
		if line, err = stream.ReadString('\n'); err != nil {
			w.T.Fatal(err)
		}
	}
	return stream
}

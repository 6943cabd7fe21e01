package workload

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
)

// stalenessHeader is the response header that reports the maximum age of the data returned by a
// stale read.
const stalenessHeader = "X-Trellis-Staleness-Ms"

// errWrongResponse indicates a response with a successful status but incorrect content.
var errWrongResponse = errors.New("response does not match the request")

// queryWorker is a load.Worker that sends queries of one shape.
type queryWorker struct {
	target  client.Target
	shape   shape
	conn    *client.Conn
	rng     *rand.Rand
	root    string // URL path of the application
	headers []string
	buf     []byte // reusable request buffer

	current requestSpec
	cursor  []byte // cursor of the next page
	rows    int    // number of rows in the last response
	more    bool   // whether the last response had a cursor
}

// Close implements load.Worker.
func (a *queryWorker) Close() error { return a.conn.Close() }

// Do implements load.Worker. It requests the next page of the current query, or generates a new
// request if there are no more pages.
func (a *queryWorker) Do() load.Outcome {
	path, next := "", len(a.cursor) > 0
	if next {
		path = a.root + a.current.path + "&cursor=" + string(a.cursor)
	} else {
		a.current = a.shape.generate(a.rng)
		path = a.root + a.current.path
	}
	method := cmp.Or(a.current.method, http.MethodGet)
	a.buf = client.AppendRequest(a.buf[:0], method, path, a.target.Addr, a.target.Token, a.current.body, a.headers...)
	status, resp, err := a.conn.Do(a.buf)
	a.rows = 0
	a.more = false
	a.cursor = a.cursor[:0]
	if err != nil {
		return load.Outcome{Status: status, Err: err}
	}
	if status != http.StatusOK {
		return load.Outcome{Status: status}
	}
	a.rows = countEntities(resp)
	cursor := findCursor(resp)
	a.more = len(cursor) > 0
	if a.shape.pages {
		a.cursor = append(a.cursor, cursor...)
	}
	return load.Outcome{Status: status, Err: a.check(resp, next)}
}

// countEntities counts the entities in a response without decoding it, by counting occurrences of
// the "uuid" key. This works because generated entities have no nested "uuid" property. The search
// string omits the key's opening quotation mark, because quotation marks are common in JSON and a
// search is slower if its first byte is common.
func countEntities(resp []byte) int { return bytes.Count(resp, []byte(`uuid":"`)) }

// findCursor returns the pagination cursor in a response, or nil if there is none. Generated
// entities have no "cursor" property, so the search cannot match inside an entity. For speed, the
// end of the response is searched first.
func findCursor(resp []byte) []byte {
	const tailBytes = 2048
	for _, part := range [][]byte{resp[max(0, len(resp)-tailBytes):], resp} {
		if _, rest, ok := bytes.Cut(part, []byte(`"cursor":"`)); ok {
			cursor, _, _ := bytes.Cut(rest, []byte{'"'})
			return cursor
		}
	}
	return nil
}

// check returns an error if a page has too many rows, too few rows or rows that do not match the
// query.
func (a *queryWorker) check(resp []byte, next bool) error {
	q := &a.current
	switch {
	case a.shape.limit > 0 && a.rows > a.shape.limit, a.more && a.rows < a.shape.limit:
		return fmt.Errorf("%w: got %d rows for page size %d", errWrongResponse, a.rows, a.shape.limit)
	case !next && a.rows < q.minRows:
		return fmt.Errorf("%w: got %d rows for %s, want at least %d", errWrongResponse, a.rows, q.path, q.minRows)
	case q.mustContain != "" && bytes.Count(resp, []byte(q.mustContain)) < a.rows:
		return fmt.Errorf("%w: not all of the %d rows for %s contain %s", errWrongResponse, a.rows, q.path, q.mustContain)
	case a.shape.stale && a.conn.Header(stalenessHeader) == "":
		return fmt.Errorf("%w: missing %s header", errWrongResponse, stalenessHeader) // The server did not treat the request as a stale read.
	}
	return nil
}

// NewWorker returns a worker that obtains each request by calling next, sends it to addr, and
// passes the body of each 200 response to validate.
func NewWorker(addr string, next func() []byte, validate func(resp []byte) error) load.Worker {
	return &sender{client.NewConn(addr, client.Timeout), next, validate}
}

type sender struct {
	conn     *client.Conn
	next     func() []byte
	validate func(resp []byte) error
}

// Do implements load.Worker.
func (s *sender) Do() load.Outcome {
	status, resp, err := s.conn.Do(s.next())
	if err == nil && status == http.StatusOK {
		err = s.validate(resp)
	}
	return load.Outcome{Status: status, Err: err}
}

// Close implements load.Worker.
func (s *sender) Close() error { return s.conn.Close() }

// ResponseSize sends a GET request for path and returns the size of the response body, in bytes.
func ResponseSize(t client.Target, path string) (int, error) {
	c := client.NewConn(t.Addr, client.Timeout)
	defer c.Close() //nolint:errcheck // there are no pending writes
	status, body, err := c.Do(t.Request(http.MethodGet, path, nil))
	if err != nil {
		return 0, fmt.Errorf("GET %s: %w", path, err)
	}
	if status != http.StatusOK {
		return 0, fmt.Errorf("GET %s: unexpected status %d", path, status)
	}
	return len(body), nil
}

package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// Listing holds the entities returned by a scan of all pages of a collection, in order.
type Listing []testEntity

// pagePath returns the request path of the page that starts at cursor in an application's
// collection.
func (r *Recorder) pagePath(app int, cursor string) string {
	path := r.cfg.Apps[app].Path(r.cfg.Collection) + "?limit=" + strconv.Itoa(r.cfg.Page)
	if cursor != "" {
		path += "&cursor=" + url.QueryEscape(cursor)
	}
	return path
}

// duplicates returns a description of each name or UUID that appears twice in the listing. Even an
// entity that is deleted and recreated during the scan must not appear twice, because the scan
// proceeds from newest to oldest.
func (l Listing) duplicates() []string {
	var violations []string
	names := make(map[string]bool)
	ids := make(map[string]bool)
	for _, e := range l {
		if names[e.Name] {
			violations = append(violations, fmt.Sprintf("scan returned the name %s twice", e.Name))
		} else if ids[e.UUID] {
			violations = append(violations, fmt.Sprintf("scan returned the UUID %s of %s twice", e.UUID, e.Name))
		}
		names[e.Name], ids[e.UUID] = true, true
	}
	return violations
}

// walk scans all pages of the collection and records the results as one read of each active key. If
// a key appears on a page, its read spans the request for that page. If a key appears on no page,
// its read observes Absent and spans the whole scan.
func (s *session) walk(ctx context.Context, app int) {
	names := s.recorder.keys.inUse(app)
	start := s.recorder.Now()
	var all Listing
	for cursor := ""; ; {
		path := s.recorder.pagePath(app, cursor)
		op := Op{Client: s.id, Node: s.node, Kind: Read, Attempts: 1, Call: s.recorder.Now()}
		resp := s.roundTrip(s.target(app).Request(http.MethodGet, path, nil))
		op.Return = s.recorder.Now()
		if resp.retryable() {
			s.sleep(ctx)
			return
		}
		if resp.status != http.StatusOK {
			// A 404 on the first page means that the collection has not been created yet.
			if !(resp.isNotFound() && cursor == "") {
				s.addViolation("GET %s was rejected with status %d: %.200q", path, resp.status, resp.body)
			}
			return
		}
		var page client.Page
		err := json.Unmarshal(resp.body, &page)
		if err == nil && page.Cursor != "" && page.Cursor == cursor {
			err = errors.New("cursor did not advance")
		}
		for _, raw := range page.Entities {
			e, violations := parseEntity(raw)
			err = errors.Join(err, violations)
			if slices.Contains(names, e.Name) {
				op.Key = keyName(app, e.Name)
				op.Value = e.Value
				s.ops = append(s.ops, op)
			}
			all = append(all, e)
		}
		if err != nil {
			s.addViolation("GET %s: %v", path, err)
			return
		}
		cursor = page.Cursor
		if cursor == "" {
			break
		}
	}
	s.violations = append(s.violations, all.duplicates()...)
	end := s.recorder.Now()
	for _, name := range names {
		if !slices.ContainsFunc(all, func(e testEntity) bool { return e.Name == name }) {
			s.ops = append(s.ops, Op{Client: s.id, Node: s.node, Key: keyName(app, name), Kind: Read, Value: Absent, Attempts: 1, Call: start, Return: end})
		}
	}
}

// serverTimeout is the time after which the server stops working on a request.
const serverTimeout = 15 * time.Second

// AwaitAbandoned waits until the server no longer works on any write whose client has stopped
// waiting. Such a write could otherwise change the data between two requests of [Recorder.Verify].
func (r *Recorder) AwaitAbandoned(ctx context.Context) error {
	now := r.Now()
	until := now
	for _, op := range r.history.Ops {
		if op.Outcome == Unknown {
			until = max(until, min(now, op.Call+r.cfg.OperationTimeout)+serverTimeout)
		}
	}
	return client.Sleep(ctx, until-now)
}

// Verify reads an application's collection through the given node and records the final value of
// every key, so that a lost write makes the history non-linearizable. It must be called after all
// clients have stopped. Verify returns an error only if a request fails; violations are added to
// the history.
func (r *Recorder) Verify(app, node int) (Listing, error) {
	start := r.Now()
	all, violations, err := r.Inspect(app, r.cfg.Nodes[node])
	if err != nil {
		return nil, fmt.Errorf("inspect %s through node %d: %w", r.cfg.Collection, node, err)
	}
	for _, w := range violations {
		r.addViolation("node %d: %s", node, w)
	}
	r.record(app, node, all, start, r.Now())
	return all, nil
}

// Inspect scans an application's collection on the node at addr. It then reads every existing and
// every deleted entity individually, and returns any inconsistencies between the responses as
// violations.
func (r *Recorder) Inspect(app int, addr string) (all Listing, violations []string, err error) {
	conn := client.NewConn(addr, 10*r.cfg.AttemptTimeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	target := r.cfg.Apps[app].At(addr)
	err = target.Walk(conn, r.cfg.Collection, r.cfg.Page, func(raw json.RawMessage) error {
		e, err := parseEntity(raw)
		if err != nil {
			violations = append(violations, err.Error())
			return nil
		}
		all = append(all, e)
		return nil
	})
	if err != nil && client.StatusOf(err) != http.StatusNotFound {
		return nil, nil, err
	}
	violations = append(violations, all.duplicates()...)
	counts, err := target.Counts(conn)
	if err != nil {
		return nil, nil, err
	}
	if counts[r.cfg.Collection] != len(all) {
		violations = append(violations, fmt.Sprintf("application reports %d entities in %s, but a scan found %d", counts[r.cfg.Collection], r.cfg.Collection, len(all)))
	}
	want := make(map[string]testEntity) // expected entities, by name and by UUID
	for key := range r.used(app) {
		want[strings.TrimPrefix(key, keyName(app, ""))] = testEntity{}
	}
	for _, e := range all {
		want[e.Name], want[e.UUID] = e, e
	}
	for selector, e := range want {
		var page client.Page
		err := target.Call(conn, http.MethodGet, target.Path(r.cfg.Collection, selector), nil, &page)
		if status := client.StatusOf(err); err != nil && status != http.StatusNotFound {
			return nil, nil, err
		}
		var got testEntity
		if len(page.Entities) > 0 {
			got, err = parseEntity(page.Entities[0])
		}
		if got != e {
			violations = append(violations, fmt.Sprintf("GET of %s returned %+v (error: %v), but a scan returned %+v", selector, got, err, e))
		}
	}
	return all, violations, nil
}

// used returns the set of an application's keys that appear in the history.
func (r *Recorder) used(app int) map[string]bool {
	used := make(map[string]bool)
	for _, o := range r.history.Ops {
		if strings.HasPrefix(o.Key, keyName(app, "")) {
			used[o.Key] = true
		}
	}
	return used
}

func (r *Recorder) addViolation(format string, args ...any) {
	r.history.Violations = append(r.history.Violations, fmt.Sprintf(format, args...))
}

// record adds the result of a scan to the history. It adds one read for every key that clients have
// used in the application.
func (r *Recorder) record(app, node int, listing Listing, call, resp time.Duration) {
	found := make(map[string]uint64)
	for _, e := range listing {
		found[keyName(app, e.Name)] = e.Value
	}
	used := r.used(app)
	for _, key := range slices.Sorted(maps.Keys(found)) {
		if !used[key] {
			r.addViolation("node %d returned key %s, which no client used", node, key)
		}
	}
	for key := range used {
		r.history.Ops = append(r.history.Ops, Op{Client: r.cfg.Clients, Node: node, Key: key, Kind: Read, Value: found[key], Attempts: 1, Call: call, Return: resp})
	}
}

// Settled returns a copy of an application's listing without the keys that have a write with an
// unknown outcome. Such a write can still take effect after its client has stopped.
func (h *History) Settled(app int, l Listing) Listing {
	pending := make(map[string]bool)
	for _, o := range h.Ops {
		if o.Outcome == Unknown {
			pending[o.Key] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(l), func(e testEntity) bool { return pending[keyName(app, e.Name)] })
}

// Differences compares two listings and describes any difference in length and the first pair of
// entities that differ. It returns nil if the listings are equal.
func Differences(a, b Listing) []string {
	var all []string
	if len(a) != len(b) {
		all = append(all, fmt.Sprintf("entity counts differ: %d and %d", len(a), len(b)))
	}
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			all = append(all, fmt.Sprintf("at position %d: %s %s (%s) and %s %s (%s)", i,
				a[i].Name, formatValue(a[i].Value), a[i].UUID, b[i].Name, formatValue(b[i].Value), b[i].UUID))
			break
		}
	}
	return all
}

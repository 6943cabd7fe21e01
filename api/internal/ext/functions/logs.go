package functions

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxAppLog     = 1 << 20 // bytes per application on each node
	entryOverhead = 128     // bytes charged for an entry in addition to its JSON
	logsPath      = "/function-logs"
)

// logRecord describes a finished run.
type logRecord struct {
	ID         string        `json:"id"`
	Time       int64         `json:"time" doc:"end of the run"`
	Node       string        `json:"node" doc:"name of the node for the superuser, and otherwise an alias"`
	Function   string        `json:"function"`
	Kind       string        `json:"kind"`
	Caller     string        `json:"caller"`
	Outcome    string        `json:"outcome"`
	DurationMs float64       `json:"durationMs"`
	Attempts   int           `json:"attempts"`
	Error      string        `json:"error,omitempty"`
	Stack      string        `json:"stack,omitempty"`
	Console    []consoleLine `json:"console"`
}

type consoleLine struct {
	Level string `json:"level"`
	Text  string `json:"text"`
}

// logEntry is an encoded record. Nodes exchange entries as JSON.
type logEntry struct {
	Time     int64           `json:"time"`
	Function string          `json:"function"`
	Outcome  string          `json:"outcome"`
	Record   json.RawMessage `json:"record"`
}

func (e *logEntry) size() int64 { return int64(len(e.Record) + entryOverhead) }

// logs holds the recent runs on this node. When it is full, the organization with the largest logs
// loses records.
type logs struct {
	limit int64
	mu    sync.Mutex
	size  int64
	orgs  map[entity.ID]*orgLog
}

type orgLog struct {
	size int64
	apps map[entity.ID]*appLog
}

type appLog struct {
	size    int64
	entries []logEntry // never empty
}

// add stores a record, and discards the oldest records as necessary.
func (l *logs) add(app *wire.Application, r *logRecord) {
	r.Time = time.Now().UnixMilli()
	if r.Console == nil {
		r.Console = []consoleLine{}
	}
	text, err := json.Marshal(r)
	if err != nil { // A record contains only strings and finite numbers.
		return
	}
	e := logEntry{Time: r.Time, Function: r.Function, Outcome: r.Outcome, Record: text}
	l.mu.Lock()
	defer l.mu.Unlock()
	org := l.orgs[app.Organization]
	if org == nil {
		org = &orgLog{apps: map[entity.ID]*appLog{}}
		l.orgs[app.Organization] = org
	}
	for org.apps[app.ID] != nil && org.apps[app.ID].size+e.size() > maxAppLog {
		l.dropOldest(app.Organization, app.ID)
	}
	for l.size > 0 && l.size+e.size() > l.limit {
		largest := slices.MaxFunc(slices.Collect(maps.Keys(l.orgs)), func(a, b entity.ID) int { return cmp.Compare(l.orgs[a].size, l.orgs[b].size) })
		l.dropOldest(largest, l.orgs[largest].largestApp())
	}
	l.size += e.size()
	a := org.apps[app.ID]
	if a == nil {
		a = new(appLog)
		org.apps[app.ID] = a
	}
	a.entries = append(a.entries, e)
	a.size += e.size()
	org.size += e.size()
}

func (o *orgLog) largestApp() entity.ID {
	return slices.MaxFunc(slices.Collect(maps.Keys(o.apps)), func(a, b entity.ID) int { return cmp.Compare(o.apps[a].size, o.apps[b].size) })
}

// dropOldest removes the oldest entry of an application. The caller must hold l.mu.
func (l *logs) dropOldest(org, app entity.ID) {
	o := l.orgs[org]
	a := o.apps[app]
	size := a.entries[0].size()
	a.entries[0] = logEntry{}
	a.entries = a.entries[1:]
	a.size -= size
	o.size -= size
	if len(a.entries) == 0 {
		delete(o.apps, app)
	}
	l.size -= size
}

// logFilter selects runs.
type logFilter struct {
	Org      entity.ID `json:"org"`
	App      entity.ID `json:"app"`
	Function string    `json:"function"`
	Outcome  string    `json:"outcome"`
	Since    int64     `json:"since"` // negative to select the newest runs
	Limit    int       `json:"limit"`
}

// apply filters, sorts and truncates entries in place.
func (f *logFilter) apply(list []logEntry) []logEntry {
	list = slices.DeleteFunc(list, func(e logEntry) bool {
		return e.Time < f.Since || (f.Function != "" && e.Function != f.Function) || (f.Outcome != "" && e.Outcome != f.Outcome)
	})
	slices.SortStableFunc(list, func(a, b logEntry) int { return cmp.Compare(a.Time, b.Time) })
	n := min(len(list), max(f.Limit, 0))
	if f.Since < 0 {
		return list[len(list)-n:]
	}
	return list[:n]
}

func (l *logs) find(f *logFilter) []logEntry {
	var list []logEntry
	l.mu.Lock()
	if org := l.orgs[f.Org]; org != nil && org.apps[f.App] != nil {
		list = slices.Clone(org.apps[f.App].entries)
	}
	l.mu.Unlock()
	return f.apply(list)
}

// PeerCalls returns the handlers that other nodes call, by path.
func (s *Service) PeerCalls() map[string]func([]byte) ([]byte, error) {
	return map[string]func([]byte) ([]byte, error){logsPath: func(body []byte) ([]byte, error) {
		var f logFilter
		if err := json.Unmarshal(body, &f); err != nil {
			return nil, err
		}
		return json.Marshal(s.logs.find(&f))
	}}
}

// functionLogs returns the runs on all nodes that the request's parameters select, and the nodes
// that did not respond.
func (s *Service) functionLogs(c *route.Call) (*wire.Response, error) {
	req, app := c.Req, c.App
	var err error
	f := logFilter{Org: app.Organization, App: app.ID, Function: req.Query("function"), Outcome: req.Query("outcome"), Since: -1, Limit: 100}
	if text := req.Query("since"); text != "" {
		if f.Since, err = strconv.ParseInt(text, 10, 64); err != nil || f.Since < 0 {
			return nil, invalid("since must be a time in milliseconds since the epoch (got %.40q)", text)
		}
	}
	if text := req.Query("limit"); text != "" {
		if f.Limit, err = entities.StrictLimit([]string{text}, 1000); err != nil {
			return nil, err
		}
	}
	if len(f.Function) > entity.MaxFunctionName {
		return nil, invalid("function must be at most %d bytes long", entity.MaxFunctionName)
	}
	if !slices.Contains([]string{"", "ok", "rejected", "failed", "overloaded"}, f.Outcome) {
		return nil, invalid("outcome must be ok, rejected, failed or overloaded (got %.40q)", f.Outcome)
	}
	body, err := json.Marshal(&f)
	if err != nil {
		return nil, err
	}
	peers := s.parts.Cluster.LivePeers()
	if err := req.ReserveResponse((len(peers) + 1) * maxAppLog); err != nil {
		return nil, err
	}
	lists := make([][]logEntry, len(peers))
	errs := make([]error, len(peers))
	ctx := req.Context()
	var wg sync.WaitGroup
	for i, node := range peers {
		wg.Go(func() {
			var text []byte
			text, errs[i] = s.parts.CallPeer(ctx, node, logsPath, body)
			if errs[i] == nil {
				errs[i] = json.Unmarshal(text, &lists[i])
			}
		})
	}
	wg.Wait()
	var unreachable []string
	for i, node := range peers {
		if errs[i] != nil {
			unreachable = append(unreachable, visibleNode(c, node))
		}
	}
	runs := []logRecord{}
	for _, e := range f.apply(append(slices.Concat(lists...), s.logs.find(&f)...)) {
		var run logRecord
		if err := json.Unmarshal(e.Record, &run); err != nil {
			return nil, err
		}
		run.Node = visibleNode(c, run.Node)
		runs = append(runs, run)
	}
	resp := wire.Management("get function logs").Field("data", runs)
	if len(unreachable) > 0 {
		resp.Field("unreachable", unreachable)
	}
	return resp, nil
}

// visibleNode returns a node's ID for the superuser. Other callers get a stable alias, because a
// client that follows the logs tracks each node. The ID's random suffix prevents guessing the name.
func visibleNode(c *route.Call, node string) string {
	if c.Req.Principal.Kind == auth.Superuser {
		return node
	}
	return entity.HashID(c.App.ID[:], []byte(node)).String()
}

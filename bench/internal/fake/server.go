package fake

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"
)

// Server is a fake Trellis server.
type Server struct {
	store            *store
	http             *fasthttp.Server
	reads            int // number of single-entity reads
	indexes          int // number of indexes in the most recent settings request
	idempotentWrites int // number of writes with an idempotency key
}

// Open returns a server that keeps its journal in dir. If dir is empty, nothing is persisted.
func Open(dir string, fault Fault) (*Server, error) {
	path := ""
	if dir != "" {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
		path = filepath.Join(dir, "journal")
	}
	st, err := openStore(path, fault)
	if err != nil {
		return nil, err
	}
	s := &Server{store: st}
	s.http = &fasthttp.Server{Handler: s.handle, MaxRequestBodySize: 16 << 20, CloseOnShutdown: true, IdleTimeout: time.Minute}
	return s, nil
}

// Serve handles requests on l until l is closed. Calling it with several listeners simulates nodes
// that are always consistent.
func (s *Server) Serve(l net.Listener) error { return s.http.Serve(l) }

// Close stops the server.
func (s *Server) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	err := s.http.ShutdownWithContext(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil // Ignore the timeout, which only means that the harness still has idle connections open.
	}
	if s.store.journal != nil {
		err = errors.Join(err, s.store.journal.Close())
	}
	return err
}

// Check validates the journal in dir by replaying it.
func Check(dir string, fault Fault) error {
	if fault == FailCheck {
		return errors.New("injected check failure")
	}
	st, err := openStore(filepath.Join(dir, "journal"), None)
	if err != nil {
		return err
	}
	return st.journal.Close()
}

func (s *Server) handle(rc *fasthttp.RequestCtx) {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	key := string(rc.Request.Header.Peek("Idempotency-Key"))
	if key == "" {
		s.route(rc)
		return
	}
	if body, done := s.store.done[key]; done {
		writeResponse(rc, entities([]*item{{body: body}}))
		return
	}
	s.store.key = key
	s.route(rc)
	s.store.key = ""
	s.idempotentWrites++
	if s.idempotentWrites%faultInterval == 0 && (s.store.fault == DropResponses || s.store.fault == IgnoreIdempotency) {
		rc.HijackSetNoResponse(true)
		rc.Hijack(func(c net.Conn) { _ = c.Close() })
	}
}

func (s *Server) route(rc *fasthttp.RequestCtx) {
	path := strings.Split(strings.Trim(string(rc.Path()), "/"), "/")
	method := string(rc.Method())
	switch {
	case path[0] == "status":
		writeResponse(rc, fmt.Sprintf(`"status":{"node":{"partitions":[{"partition":1,"role":"leader","term":1,"applied":%d}]}}`, s.store.writes))
	case path[0] == "metrics":
		rc.SetBodyString("# TYPE go_memstats_mallocs_total counter\ngo_memstats_mallocs_total 12345\n")
	case path[0] == "management" && path[1] == "token", len(path) == 3 && path[2] == "token":
		rc.SetBodyString(`{"access_token":"` + strings.Repeat("t", 63) + `","expires_in":3600}`)
	case path[0] == "management":
		writeResponse(rc, `"data":{}`)
	case len(rc.Request.Header.Peek("Authorization")) == 0:
		writeError(rc, 401, "unauthorized")
	case len(path) == 3 && path[2] == "credentials":
		writeResponse(rc, `"credentials":{"client_id":"id","client_secret":"secret"}`)
	case len(path) == 2:
		s.root(rc, path[1]+"/")
	case len(path) == 3 && method == "POST":
		s.post(rc, path[1]+"/"+path[2])
	case len(path) == 3 && method == "GET":
		s.list(rc, path[1]+"/"+path[2])
	case len(path) == 4 && path[3] == "_settings":
		s.settings(rc)
	case len(path) == 4:
		s.single(rc, method, path[1]+"/"+path[2], path[3])
	default:
		writeError(rc, 404, "service_resource_not_found")
	}
}

func writeResponse(rc *fasthttp.RequestCtx, members string) {
	rc.SetContentType("application/json")
	rc.SetBodyString(`{"action":"` + strings.ToLower(string(rc.Method())) + `",` + members + `}`)
}

func writeError(rc *fasthttp.RequestCtx, status int, code string) {
	rc.SetContentType("application/json")
	rc.SetStatusCode(status)
	rc.SetBodyString(`{"error":"` + code + `","error_description":"fake"}`)
}

func writeStoreError(rc *fasthttp.RequestCtx, err error) {
	if errors.Is(err, errDuplicateName) {
		writeError(rc, 400, "duplicate_unique_property_exists")
		return
	}
	writeError(rc, 500, err.Error())
}

func entities(items []*item) string {
	var b bytes.Buffer
	b.WriteString(`"entities":[`)
	for i, e := range items {
		if i > 0 {
			b.WriteByte(',')
		}
		encoded, err := json.Marshal(e.body)
		if err != nil {
			// The body was decoded from JSON, so it can always be encoded.
			panic(fmt.Sprintf("marshal entity %s: %v", e.id, err))
		}
		b.Write(encoded)
	}
	b.WriteByte(']')
	return b.String()
}

// root handles a request for an application's root path by returning the number of entities in each
// collection. The store keys of the application's collections start with prefix.
func (s *Server) root(rc *fasthttp.RequestCtx, prefix string) {
	var parts []string
	extra := 0
	if s.store.fault == WrongCount {
		extra = 1
	}
	for full, list := range s.store.order {
		name, ok := strings.CutPrefix(full, prefix)
		if !ok {
			continue
		}
		parts = append(parts, fmt.Sprintf(`%q:{"name":%q,"count":%d}`, name, name, len(list)+extra))
	}
	writeResponse(rc, `"entities":[{"metadata":{"collections":{`+strings.Join(parts, ",")+`}}}]`)
}

func (s *Server) post(rc *fasthttp.RequestCtx, collection string) {
	var batch []object
	single := false
	if err := json.Unmarshal(rc.PostBody(), &batch); err != nil {
		batch, single = make([]object, 1), true
		if err := json.Unmarshal(rc.PostBody(), &batch[0]); err != nil {
			writeError(rc, 400, "json_parse")
			return
		}
	}
	var created []*item
	var itemErrors []string
	for i, body := range batch {
		e, err := s.store.create(collection, body)
		if err != nil {
			if single {
				writeStoreError(rc, err)
				return
			}
			itemErrors = append(itemErrors, fmt.Sprintf(`{"index":%d,"error":"duplicate_unique_property_exists"}`, i))
			continue
		}
		created = append(created, e)
	}
	writeResponse(rc, entities(created)+`,"errors":[`+strings.Join(itemErrors, ",")+`]`)
}

// settings handles a request for a collection's settings. It accepts any settings, stores only the
// number of declared indexes, and immediately reports all indexes as ready.
func (s *Server) settings(rc *fasthttp.RequestCtx) {
	var declared struct {
		Indexes [][]string `json:"indexes"`
	}
	if rc.IsPost() {
		if err := json.Unmarshal(rc.PostBody(), &declared); err != nil {
			writeError(rc, 400, "json_parse")
			return
		}
		s.indexes = len(declared.Indexes)
	}
	ready := strings.TrimSuffix(strings.Repeat(`{"state":"ready"},`, s.indexes), ",")
	writeResponse(rc, `"data":{"fields":"all","indexes":[`+ready+`]}`)
}

func (s *Server) list(rc *fasthttp.RequestCtx, collection string) {
	limit, err := strconv.Atoi(string(rc.QueryArgs().Peek("limit")))
	if err != nil || limit < 1 {
		limit = 10
	}
	below, err := strconv.Atoi(string(rc.QueryArgs().Peek("cursor")))
	if err != nil {
		below = 0
	}
	items, next := s.store.page(collection, below, min(limit, 1000))
	members := entities(items) + fmt.Sprintf(`,"count":%d`, len(items))
	if next > 0 {
		members += fmt.Sprintf(`,"cursor":"%d"`, next)
	}
	writeResponse(rc, members)
}

func (s *Server) single(rc *fasthttp.RequestCtx, method, collection, selector string) {
	e := s.store.find(collection, selector)
	switch method {
	case "GET":
		if e == nil {
			writeError(rc, 404, "entity_not_found")
			return
		}
		s.reads++
		if s.store.fault == WrongEntity && s.reads%faultInterval == 0 {
			e = s.store.order[collection][0]
		}
		e = s.visibleVersion(rc, e)
	case "PUT":
		var body object
		if err := json.Unmarshal(rc.PostBody(), &body); err != nil {
			writeError(rc, 400, "json_parse")
			return
		}
		var err error
		if e, err = s.store.put(collection, selector, body); err != nil {
			writeStoreError(rc, err)
			return
		}
	case "DELETE":
		if e == nil {
			writeError(rc, 404, "service_resource_not_found")
			return
		}
		if err := s.store.commit(change{Collection: collection, ID: e.id}); err != nil {
			writeStoreError(rc, err)
			return
		}
	default:
		writeError(rc, 405, "unsupported_rest_operation")
		return
	}
	writeResponse(rc, entities([]*item{e}))
}

// visibleVersion returns the version of e that a read observes. This is the current version, unless
// the server is simulating a stale read.
func (s *Server) visibleVersion(rc *fasthttp.RequestCtx, e *item) *item {
	stale := string(rc.Request.Header.Peek("X-Trellis-Consistency")) == "stale" && s.store.fault != NoStaleReads
	if stale {
		rc.Response.Header.Set("X-Trellis-Staleness-Ms", "0")
	}
	inject := (s.store.fault == StaleReads && !stale && s.reads%5 == 0) || (s.store.fault == UnderstateAge && stale)
	if inject && e.before != nil {
		return &item{body: e.before}
	}
	return e
}

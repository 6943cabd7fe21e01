package counters

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits and constants for counter queries.
const (
	maxBuckets      = 100_000 // maximum number of buckets scanned per request
	maxPadded       = 1000    // maximum length of a series that is padded with zeros for empty buckets
	maxTime         = 1 << 61 // maximum timestamp of a bucket, in milliseconds
	totalTimestamp  = 1       // timestamp reported for the bucket that holds the all-time total
	requestsCounter = "application.requests"
)

// serveCounters handles requests for the counters collection.
func (c *call) serveCounters() (*wire.Response, error) {
	switch {
	case c.Req.Method() != "GET":
		return nil, fault.New(fault.UnsupportedAction, "counters are read-only; post an event to change a counter")
	case len(c.Req.Segments()) > 1:
		return nil, entities.NotFound()
	case !c.Req.HasQueryParams(), c.Req.HasQuery("cursor"):
		return c.counterNames()
	}
	list := c.Req.QueryAll("counter")
	resp := c.Req.Entities("").Counted()
	if len(list) == 0 {
		return resp, nil
	}
	timeSpan := c.counterSpan()
	requested := c.requestedSeries(list)
	read := c.Read
	if slices.ContainsFunc(requested, func(s *series) bool { return s.countsRequests() }) {
		read = c.readAfterFlush
	}
	err := read(func(v *storage.View) error {
		hidden, err := c.hiddenCounters(v)
		if err != nil {
			return err
		}
		for _, s := range requested {
			if err := c.resolve(v, s); err != nil {
				return err
			}
			s.unavailable = s.unavailable || hidden[s.name]
		}
		unique := distinct(requested)
		remaining := maxBuckets
		return resp.ListField("counters", len(unique), func(dst []byte, i int) ([]byte, error) {
			return c.appendSeries(dst, v, unique[i], &timeSpan, &remaining)
		})
	})
	return resp, err
}

// counterNames responds with a page of counter names.
func (c *call) counterNames() (*wire.Response, error) {
	resp := c.Req.Entities("").Counted()
	after, err := c.NamesAfter()
	if err != nil {
		return nil, err
	}
	return resp, c.readAfterFlush(func(v *storage.View) error {
		hidden, err := c.hiddenCounters(v)
		if err != nil {
			return err
		}
		names, next, err := storage.CounterNames(v, c.Req.App.Number, after, entities.MaxNames)
		names = slices.DeleteFunc(names, func(name string) bool { return hidden[name] })
		resp.Field("data", append([]string{}, names...))
		if next != "" {
			resp.Field("cursor", c.NamesCursor(next))
		}
		return err
	})
}

// readAfterFlush calls f with a view whose request counters include every request that this node
// has started to serve, including the current request. It skips the flush if the client accepts
// stale data.
func (c *call) readAfterFlush(f func(*storage.View) error) error {
	if c.Req.Stale() {
		return c.Read(f)
	}
	if err := c.requests.Flush(c.Req.Context(), c.Req.App.Number); err != nil {
		return err
	}
	// Record that this request has written data, so that the read below sees the flushed counts.
	entity.Wrote(c.Req.Context())
	return c.ReadLatest(f)
}

// span is the resolution and time range of a counter query.
type span struct {
	resolution entity.Resolution
	from, to   int64 // start times of the first and last buckets; the range is empty if to < from
	pad        bool
}

func (c *call) counterSpan() (s span) {
	s.resolution = entity.ParseResolution(c.Req.Query("resolution"))
	start, _ := counterTime(c.Req.Query("start_time"))
	end, given := counterTime(c.Req.Query("end_time"))
	if !given || end < start {
		end = c.Now()
	}
	s.from, s.to = s.resolution.Bucket(start), s.resolution.Bucket(end)
	if s.resolution == entity.Whole {
		return s
	}
	s.pad = strings.EqualFold(strings.TrimSpace(c.Req.Query("pad")), "true")
	if s.pad {
		s.to = min(s.to, s.from+(maxPadded-1)*s.resolution.Interval())
	}
	return s
}

// counterTime parses a time in milliseconds and clamps it to the range of possible buckets. A
// non-integer value is treated as absent, because some clients send NaN when they have no time.
func counterTime(text string) (ms int64, given bool) {
	ms, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return 0, false
	}
	return min(max(ms, 0), maxTime), true
}

// series identifies a time series that a client requested.
type series struct {
	name                  string // case-folded counter name
	user, group, category string // filters as specified by the client; empty matches any value
	dimensions            entity.Dimensions
	unavailable           bool // true if the user or group does not exist, or the counter is hidden from the caller
}

// requestedSeries parses series specifications of the form name:user:group:category. An empty part
// or "*" matches any value. An omitted part defaults to the query parameter of the same name.
func (c *call) requestedSeries(list []string) (requested []*series) {
	rest := [3]string{c.Req.Query("user"), c.Req.Query("group"), c.Req.Query("category")}
	for _, text := range list {
		if s := parseSeries(text, rest); s.name != "" {
			requested = append(requested, s)
		}
	}
	return requested
}

func parseSeries(text string, rest [3]string) *series {
	parts := strings.SplitN(text, ":", 4)
	for i := len(parts); i < 4; i++ {
		parts = append(parts, rest[i-1])
	}
	for i, part := range parts[1:] {
		if part == "*" {
			parts[i+1] = ""
		}
	}
	return &series{name: casefold.String(parts[0]), user: parts[1], group: parts[2], category: parts[3]}
}

func (s *series) countsRequests() bool {
	return s.name == "application" || s.name == requestsCounter || strings.HasPrefix(s.name, requestsCounter+".")
}

// resolve looks up the user and group of a series.
func (c *call) resolve(v *storage.View, s *series) error {
	s.dimensions.Category = s.category
	known, err := c.resolveDimension(v, &s.user, &s.dimensions.User, schema.User)
	if err != nil {
		return err
	}
	s.unavailable = !known
	if known, err = c.resolveDimension(v, &s.group, &s.dimensions.Group, schema.Group); err != nil {
		return err
	}
	s.unavailable = s.unavailable || !known
	return nil
}

// hiddenCounters returns the names of the counters that count entities in a collection whose read
// rule restricts the caller. Such a counter would reveal how many entities are hidden, and its
// existence would reveal that there are any.
func (c *call) hiddenCounters(v *storage.View) (map[string]bool, error) {
	if c.Viewer() == query.Unrestricted {
		return nil, nil
	}
	all, err := storage.Collections(v, c.Req.App.Number)
	if err != nil {
		return nil, err
	}
	hidden := map[string]bool{}
	for i := range all {
		restricted, err := c.Viewer().WithoutBypass().RestrictedIn(v, c.Req.App.Number, all[i].ID)
		if err != nil {
			return nil, err
		}
		if restricted {
			hidden[command.CollectionCounter+"."+all[i].Name] = true
			hidden[command.CollectionCounter], hidden[command.EntitiesCounter] = true, true
			hidden["application"] = true // It includes the sum of the previous two.
		}
	}
	return hidden, nil
}

// resolveDimension looks up the user or group whose UUID or name is in *text, and stores its UUID
// in both *id and *text. It returns false if there is no such entity. If *text is empty, it does
// nothing and returns true.
func (c *call) resolveDimension(v *storage.View, text *string, id *entity.ID, kind schema.Grantee) (bool, error) {
	if *text == "" {
		return true, nil
	}
	found, ok := entity.ParseID(*text)
	if !ok {
		typ := kind.Type()
		for _, alias := range typ.Aliases {
			if ok {
				break
			}
			e, is, err := c.ForType(typ).Find(v, &command.Target{Aliases: []command.Alias{{Property: alias, Value: *text}}})
			if err != nil {
				return false, err
			}
			// A name must not reveal an entity that the caller may not read.
			found, ok = e.ID, is && c.Reader().May(auth.Get, typ, &e)
		}
	}
	if !ok || found.IsZero() {
		return false, nil
	}
	*id, *text = found, found.String()
	return true, nil
}

// distinct returns the series without duplicates, sorted by name.
func distinct(requested []*series) []*series {
	seen := make(map[series]bool)
	var list []*series
	for _, s := range requested {
		if !seen[*s] {
			seen[*s] = true
			list = append(list, s)
		}
	}
	slices.SortStableFunc(list, func(a, b *series) int { return cmp.Compare(a.name, b.name) })
	return list
}

// appendSeries reads a series and appends it to dst as a JSON object.
func (c *call) appendSeries(dst []byte, v *storage.View, s *series, timeSpan *span, remaining *int) ([]byte, error) {
	if err := c.Req.Context().Err(); err != nil {
		return nil, context.Cause(c.Req.Context())
	}
	buckets, pad, err := c.buckets(v, s, timeSpan, remaining)
	if err != nil {
		return nil, err
	}
	b := jsontext.BuildObject(dst)
	b.Name("name").Text(s.name)
	for _, d := range [...]struct{ name, value string }{{"user", s.user}, {"group", s.group}, {"category", s.category}} {
		if d.value != "" {
			b.Name(d.name).Text(d.value)
		}
	}
	b.Name("values").StartArray()
	timeSpan.appendValues(&b, buckets, pad)
	b.EndArray()
	return b.Finish(), nil
}

// buckets reads the buckets of one series. It returns known == false if the counter does not exist
// or is hidden from the caller.
func (c *call) buckets(v *storage.View, s *series, timeSpan *span, remaining *int) (list []storage.Bucket, known bool, err error) {
	counter, known, err := storage.ReadCounter(v, c.Req.App.Number, s.name)
	if err != nil {
		return nil, false, err
	}
	if !known || s.unavailable {
		return nil, false, nil
	}
	if timeSpan.to < timeSpan.from {
		return nil, true, nil
	}
	list, scanned, all, err := storage.ReadBuckets(v, c.Req.App.Number, &storage.BucketQuery{
		Counter: counter, Dimensions: s.dimensions, Resolution: timeSpan.resolution, From: timeSpan.from, To: timeSpan.to,
	}, *remaining)
	*remaining -= scanned
	if err != nil {
		return list, true, err
	}
	if !all {
		return list, true, fault.New(fault.IllegalArgument,
			"counter query exceeds %d values; use a shorter time range or a coarser resolution", maxBuckets)
	}
	return list, true, nil
}

// appendValues appends the buckets to dst as JSON, in chronological order. If the span is padded,
// buckets without data are included with the value 0.
func (s *span) appendValues(dst *jsontext.Builder, list []storage.Bucket, known bool) {
	add := func(at, value int64) {
		dst.StartObject()
		dst.Name("timestamp").Int(at)
		dst.Name("value").Int(value)
		dst.EndObject()
	}
	if s.resolution == entity.Whole {
		for _, b := range list {
			add(totalTimestamp, b.Value)
		}
		return
	}
	if !s.pad || !known {
		for _, b := range list {
			add(b.At, b.Value)
		}
		return
	}
	for at := s.from; at <= s.to; at += s.resolution.Interval() {
		value := int64(0)
		if len(list) > 0 && list[0].At == at {
			value, list = list[0].Value, list[1:]
		}
		add(at, value)
	}
}

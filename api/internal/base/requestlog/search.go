package requestlog

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage/entity"
)

// Entry describes a request in the result of a search.
type Entry struct {
	At          int64   `json:"at" doc:"start time, in Unix milliseconds"`
	Took        float64 `json:"took" doc:"time until the response was ready, in milliseconds"`
	Node        string  `json:"node,omitempty" doc:"name of the node that handled the request; only for the superuser"`
	ID          string  `json:"id"`
	Method      string  `json:"method"`
	Path        string  `json:"path"`
	Route       string  `json:"route,omitempty"`
	Application string  `json:"application,omitempty"`
	Address     string  `json:"address,omitempty"`
	CallerType  string  `json:"callerType"`
	Caller      string  `json:"caller,omitempty"`
	Status      int     `json:"status"`
	Error       string  `json:"error,omitempty"`
	ErrorID     string  `json:"errorId,omitempty"`
}

// RedactForTenant removes the name of the node, and the address and ID of the superuser.
func (e *Entry) RedactForTenant() {
	e.Node = ""
	if e.CallerType == auth.Superuser.String() {
		e.Address, e.Caller = "", ""
	}
}

// Filter selects entries. Nodes send it to each other. A zero condition matches every entry.
type Filter struct {
	Words       string `json:"words"` // words that must all occur in the entry, in any case
	Application string `json:"application"`
	MinStatus   int    `json:"minStatus"`
	MaxStatus   int    `json:"maxStatus"`
	MinTook     int    `json:"minTook"` // in milliseconds
	Limit       int    `json:"limit"`   // maximum number of entries; required
}

// Search returns the newest entries that match f, newest first. node is the name of this node.
func (l *Log) Search(node string, f Filter) []Entry {
	words := strings.Fields(strings.ToLower(f.Words))
	var found []Entry
	for _, buffer := range []*ring{&l.successes, &l.clientErrors, &l.serverErrors} {
		last := buffer.next.Load()
		for age := range min(last, Capacity) {
			slot := &buffer.slots[(last-age)%Capacity]
			slot.Lock()
			r := slot.record
			slot.Unlock()
			if r.status == 0 || !f.matches(&r) { // A slot is empty until its first writer has finished.
				continue
			}
			if e := r.entry(node); e.contains(words) {
				found = append(found, e)
			}
		}
	}
	return Newest(found, f.Limit)
}

// Newest sorts entries from newest to oldest, and returns at most limit of them.
func Newest(entries []Entry, limit int) []Entry {
	slices.SortStableFunc(entries, func(a, b Entry) int { return cmp.Compare(b.At, a.At) })
	return entries[:min(len(entries), max(limit, 0))]
}

// matches evaluates all conditions except Words.
func (f *Filter) matches(r *Record) bool {
	return r.status >= f.MinStatus && (f.MaxStatus == 0 || r.status <= f.MaxStatus) &&
		r.took.Milliseconds() >= int64(f.MinTook) &&
		(f.Application == "" || r.belongsTo(f.Application))
}

// belongsTo reports whether a request is for an application. It falls back to the path, because
// invalid credentials and rate limits reject a request before its application is set.
func (r *Record) belongsTo(application string) bool {
	if r.application.length > 0 {
		return casefold.Equal(r.application.String(), application)
	}
	return strings.HasPrefix(casefold.String(r.path.String())+"/", "/"+casefold.String(application)+"/")
}

func (r *Record) entry(node string) Entry {
	e := Entry{
		At: r.started.UnixMilli(), Took: float64(r.took.Microseconds()) / 1000, Node: node, ID: r.id,
		Method: r.method, Path: r.path.String(), Route: r.route, Application: r.application.String(),
		CallerType: r.callerKind.String(), Caller: formatID(r.caller),
		Status: r.status, Error: r.code, ErrorID: formatID(r.errorID),
	}
	if r.address.IsValid() {
		e.Address = r.address.String()
	}
	return e
}

func formatID(id entity.ID) string {
	if id.IsZero() {
		return ""
	}
	return id.String()
}

// contains reports whether all of the lowercase words occur in the entry. An ID must match as a
// whole, because a short word such as "404" occurs in many random IDs.
func (e *Entry) contains(words []string) bool {
	if len(words) == 0 {
		return true
	}
	fields := strings.ToLower(strings.Join([]string{
		e.Method, e.Path, e.Application, e.Node, e.Address, e.CallerType, e.Error, strconv.Itoa(e.Status),
	}, " "))
	for _, word := range words {
		if strings.Contains(fields, word) {
			continue
		}
		isID := strings.EqualFold(word, e.ID) || word == e.Caller || word == e.ErrorID
		if !isID {
			return false
		}
	}
	return true
}

package server

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// The default and maximum page sizes of GET /system/applications.
const (
	defaultApplicationsLimit = 100
	MaxApplicationsLimit     = 1000
)

// ApplicationPage is the response of GET /system/applications.
type ApplicationPage struct {
	Applications []ApplicationView `json:"applications"`
	// Missing lists the IDs of the members that did not respond. Their requests are not included.
	Missing []entity.NodeID `json:"missing"`
	Cursor  string          `json:"cursor,omitempty" doc:"empty on the last page"`
}

// ApplicationView describes an application in an [ApplicationPage].
type ApplicationView struct {
	Name      string `json:"name" doc:"organization/application"`
	UUID      string `json:"uuid"`
	Partition uint32 `json:"partition"`
	Deleted   bool   `json:"deleted" doc:"whether the application is deleted, but not purged yet"`
	// Used and Quota are in bytes. They are nil if the application's partition is unavailable.
	Used        *int64  `json:"used,omitempty"`
	Quota       *int64  `json:"quota,omitempty"`
	Counting    bool    `json:"counting" doc:"whether existing data is still being added to Used"`
	Reads       float64 `json:"readsPerSecond"`
	Writes      float64 `json:"writesPerSecond"`
	RateLimited float64 `json:"rateLimitedPerSecond"`
}

// applicationSortKey returns the function that computes the sort key for a value of the parameter
// "sort", or nil if the value is invalid. The keys are request counts instead of rates, because
// rates also change between two pages if there are no new requests.
func applicationSortKey(order string) func(*node.ApplicationLoad) uint64 {
	switch order {
	case "used":
		return func(a *node.ApplicationLoad) uint64 { return uint64(a.Used()) }
	case "requests":
		return func(a *node.ApplicationLoad) uint64 { return a.Reads.Count + a.Writes.Count }
	case "reads":
		return func(a *node.ApplicationLoad) uint64 { return a.Reads.Count }
	case "writes":
		return func(a *node.ApplicationLoad) uint64 { return a.Writes.Count }
	}
	return nil
}

// applicationPosition is the position of an application in a sorted list.
type applicationPosition struct {
	order string // value of the parameter "sort"
	key   uint64
	app   entity.AppID
}

func (p applicationPosition) compare(o applicationPosition) int {
	return cmp.Or(cmp.Compare(o.key, p.key), cmp.Compare(p.app, o.app))
}

func (p applicationPosition) cursor() string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, "%s %d %d", p.order, p.key, p.app))
}

// parseApplicationCursor returns the position after which a page starts. An empty cursor yields a
// position before all applications.
func parseApplicationCursor(cursor, order string) (applicationPosition, error) {
	p := applicationPosition{order: order, key: math.MaxUint64}
	if cursor == "" {
		return p, nil
	}
	text, err := base64.RawURLEncoding.DecodeString(cursor)
	if err == nil {
		_, err = fmt.Sscanf(string(text), order+" %d %d", &p.key, &p.app)
	}
	if err != nil || p.cursor() != cursor {
		return p, fault.New(fault.IllegalArgument, "cursor is invalid or belongs to another sort order")
	}
	return p, nil
}

// positiveParameter returns a query parameter that must be between 1 and limit, or fallback if the
// parameter is absent.
func positiveParameter(req *wire.Request, name string, fallback, limit int) (int, error) {
	if !req.HasQuery(name) {
		return fallback, nil
	}
	n, err := strconv.Atoi(req.Query(name))
	if err != nil || n < 1 || n > limit {
		return 0, fault.New(fault.IllegalArgument, "%s must be an integer between 1 and %d (got %.100q)", name, limit, req.Query(name))
	}
	return n, nil
}

// listApplications handles GET /system/applications.
func (s *Server) listApplications(c *route.Call) (*wire.Response, error) {
	order := cmp.Or(c.Req.Query("sort"), "used")
	key := applicationSortKey(order)
	if key == nil {
		return nil, fault.New(fault.IllegalArgument, "sort must be used, requests, reads or writes (got %.100q)", order)
	}
	partition, partitionErr := positiveParameter(c.Req, "partition", 0, int(s.Node.Cluster().Partitions))
	minutes, minutesErr := positiveParameter(c.Req, "minutes", node.MaxTrafficMinutes, node.MaxTrafficMinutes)
	limit, limitErr := positiveParameter(c.Req, "limit", defaultApplicationsLimit, MaxApplicationsLimit)
	after, cursorErr := parseApplicationCursor(c.Req.Query("cursor"), order)
	if err := cmp.Or(partitionErr, minutesErr, limitErr, cursorErr); err != nil {
		return nil, err
	}
	list, missing, err := s.Node.Load().Applications(c.Req.Context(), entity.Partition(partition), minutes)
	if err != nil {
		return nil, err
	}
	position := func(a node.ApplicationLoad) applicationPosition { return applicationPosition{order, key(&a), a.Number} }
	list = slices.DeleteFunc(list, func(a node.ApplicationLoad) bool { return position(a).compare(after) <= 0 })
	slices.SortFunc(list, func(a, b node.ApplicationLoad) int { return position(a).compare(position(b)) })

	page := ApplicationPage{Applications: []ApplicationView{}, Missing: append([]entity.NodeID{}, missing...)}
	if len(list) > limit {
		list = list[:limit]
		page.Cursor = position(list[limit-1]).cursor()
	}
	for _, a := range list {
		v := ApplicationView{
			Name: a.Name, UUID: a.ID.String(), Partition: uint32(a.Partition), Deleted: a.Deleted,
			Reads: rounded(a.Reads.PerSecond), Writes: rounded(a.Writes.PerSecond), RateLimited: rounded(a.RateLimited.PerSecond),
		}
		if a.Usage != nil {
			v.Used = &a.Usage.Used
			v.Quota = &a.Usage.Quota
			v.Counting = a.Usage.Counting
		}
		page.Applications = append(page.Applications, v)
	}
	return wire.Management("get applications").Field("data", page), nil
}

// rounded rounds x to six decimal places, which keeps responses readable.
func rounded(x float64) float64 { return math.Round(x*1e6) / 1e6 }

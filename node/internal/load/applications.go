package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// ApplicationLoad describes the size and the recent requests of an application.
type ApplicationLoad struct {
	command.Application
	ID      entity.ID
	Name    string // "organization/application"
	Deleted bool   // whether the application is deleted, but not purged yet
	// Usage is nil if no up-to-date replica of the application's partition responded.
	Usage                      *ApplicationUsage
	Reads, Writes, RateLimited Requests
}

// ApplicationUsage is an application's storage usage and quota. Nodes exchange it as JSON.
type ApplicationUsage struct {
	Used     int64 `json:"used,omitempty"`     // in bytes
	Quota    int64 `json:"quota,omitempty"`    // in bytes; 0 means unlimited
	Counting bool  `json:"counting,omitempty"` // whether Used is incomplete because existing data is still being counted
}

// Used returns the application's usage in bytes, or 0 if it is unknown.
func (a *ApplicationLoad) Used() int64 {
	if a.Usage == nil {
		return 0
	}
	return a.Usage.Used
}

// Requests holds the number and the rate of requests in a period, summed over all nodes.
type Requests struct {
	Count     uint64
	PerSecond float64
}

// ApplicationReport holds one node's share of the application statistics. Nodes exchange it as
// JSON.
type ApplicationReport struct {
	Usage    map[entity.AppID]ApplicationUsage `json:"usage"`
	Requests map[entity.AppID]requestCounts    `json:"requests"`
	Period   time.Duration                     `json:"period"`         // period that Requests covers
	Size     uint64                            `json:"size,omitempty"` // see [rpc.Applications.SizeOf]
}

// ListApplications returns the applications in partition p, or all applications if p is 0, from the
// local replica of the registry. It includes deleted applications, and sets only the fields that
// are stored in an application's record.
func (t *Tracker) ListApplications(p entity.Partition) (list []ApplicationLoad, err error) {
	view := t.cfg.Store.State().View(entity.System)
	defer func() { err = errors.Join(err, view.Close()) }()
	for i, rules := range []command.Rules{command.Applications(), command.DeletedApplications()} {
		records, found, err := storage.ReadCollectionID(view, entity.Management, rules.Collection)
		if err != nil {
			return nil, fmt.Errorf("list applications: %w", err)
		}
		if !found {
			continue
		}
		lower, upper := keys.EntityRange(entity.System, entity.Management, records.FirstStorage())
		err = view.Each(lower, upper, func(_, value []byte) error {
			record, err := entity.DecodeRecord(value)
			if err != nil {
				return err
			}
			a, err := command.ApplicationOf(&record)
			if err != nil {
				return err
			}
			if p != entity.System && a.Partition != p {
				return nil
			}
			name, _ := jsontext.FindText(record.JSON, "name")
			list = append(list, ApplicationLoad{Application: a, ID: record.ID, Name: strings.Clone(name), Deleted: i > 0})
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("list applications: %w", err)
		}
	}
	return list, nil
}

// readUsage sets the Usage of each application that has a local replica for which use returns true.
// It skips a replica that is being replaced or removed.
func (t *Tracker) readUsage(list []ApplicationLoad, use func(*replica.Replica) bool) error {
	for i := range list {
		r := t.cfg.Replicas.Running(list[i].Partition)
		if r == nil || !use(r) || !r.Machine().Residences()[list[i].Number].IsActive() {
			continue
		}
		view, err := r.View()
		if err != nil {
			continue
		}
		usage, err := readApplicationUsage(view, list[i].Number)
		err = errors.Join(err, view.Close())
		if err == nil {
			list[i].Usage = &usage
		} else if !fault.Is(err, fault.NoQuorum) {
			return fmt.Errorf("read usage of application %s: %w", list[i].Name, err)
		}
	}
	return nil
}

func readApplicationUsage(view *storage.View, app entity.AppID) (ApplicationUsage, error) {
	u, enabled, err := tables.Usage.In(app).Get(view)
	usage := ApplicationUsage{Used: u.Bytes, Quota: u.Quota, Counting: u.Counting()}
	if err != nil {
		return usage, err
	}
	if enabled {
		return usage, nil
	}
	// The application is either empty or has data for which counting has not started yet.
	it, err := view.Scan(keys.AppRange(view.Partition(), app))
	if err != nil {
		return ApplicationUsage{}, err
	}
	hasData := it.First()
	return ApplicationUsage{Counting: hasData}, errors.Join(it.Err(), it.Close())
}

// ReportApplications returns the requests that this node has served, and the usage of the
// applications for which it has an up-to-date replica.
func (t *Tracker) ReportApplications(q rpc.Applications) (ApplicationReport, error) {
	if q.SizeOf != entity.NoApp {
		size, err := t.localSize(q.Partition, q.SizeOf)
		return ApplicationReport{Size: size}, err
	}
	report := ApplicationReport{Usage: map[entity.AppID]ApplicationUsage{}}
	if q.Minutes < 1 || q.Minutes > MaxTrafficMinutes {
		return report, fault.New(fault.IllegalArgument, "minutes must be between 1 and %d (got %d)", MaxTrafficMinutes, q.Minutes)
	}
	report.Requests, report.Period = t.traffic.recent(time.Now(), q.Minutes)
	list, err := t.ListApplications(q.Partition)
	if err == nil {
		err = t.readUsage(list, (*replica.Replica).Current)
	}
	for i := range list {
		if list[i].Usage != nil {
			report.Usage[list[i].Number] = *list[i].Usage
		}
	}
	return report, err
}

// Applications returns the applications in partition p, or all applications if p is 0, with their
// usage and their requests to all nodes in the last minutes. It also returns the members that did
// not respond, whose requests are not included. It does not require a quorum.
//
// It returns an IllegalArgument error if p does not exist.
func (t *Tracker) Applications(ctx context.Context, p entity.Partition, minutes int) (list []ApplicationLoad, missing []entity.NodeID, err error) {
	if total := t.cfg.Tables.Cluster().Partitions; uint32(p) > total {
		return nil, nil, fault.New(fault.IllegalArgument, "partition must be between 1 and %d (got %d)", total, p)
	}
	list, err = t.ListApplications(p)
	if err != nil {
		return nil, nil, err
	}
	q := rpc.Applications{Partition: p, Minutes: minutes}
	local, err := t.ReportApplications(q)
	if err != nil {
		return nil, nil, err
	}
	local.addTo(list)
	members, _, err := t.cfg.Tables.Members()
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members {
		if m.ID == t.cfg.Members.Self() || m.State == entity.Removed {
			continue
		}
		wg.Go(func() {
			var report ApplicationReport
			client, err := t.cfg.Links.Client(m.ID)
			ok := err == nil && t.cfg.Members.Alive(m.ID) && client.Applications(ctx, q, &report) == nil
			mu.Lock()
			defer mu.Unlock()
			if ok {
				report.addTo(list)
			} else {
				missing = append(missing, m.ID)
			}
		})
	}
	wg.Wait()
	slices.Sort(missing)
	return list, missing, nil
}

func (r *ApplicationReport) addTo(list []ApplicationLoad) {
	for i := range list {
		a := &list[i]
		if usage, ok := r.Usage[a.Number]; ok && a.Usage == nil {
			a.Usage = &usage
		}
		counts := r.Requests[a.Number]
		for kind, sum := range [...]*Requests{readRequests: &a.Reads, writeRequests: &a.Writes, limitedRequests: &a.RateLimited} {
			sum.Count += counts[kind]
			sum.PerSecond += float64(counts[kind]) / r.Period.Seconds()
		}
	}
}

const (
	// topApplications is the number of largest and of busiest applications that have metrics.
	topApplications = 20
	// topApplicationsAge is the time for which the choice of these applications is cached, because
	// making it reads the usage of every application.
	topApplicationsAge = time.Minute
)

// applicationRanking caches the applications that have metrics.
type applicationRanking struct {
	mu   sync.Mutex
	at   time.Time
	apps []ApplicationLoad
}

// rankedApplications returns the largest applications that have a local replica, and the
// applications for which this node has served the most requests.
func (t *Tracker) rankedApplications() ([]ApplicationLoad, error) {
	t.ranking.mu.Lock()
	defer t.ranking.mu.Unlock()
	if len(t.ranking.apps) >= topApplications && time.Since(t.ranking.at) < topApplicationsAge {
		return slices.Clone(t.ranking.apps), nil
	}
	list, err := t.ListApplications(entity.System)
	if err == nil {
		list = slices.DeleteFunc(list, func(a ApplicationLoad) bool { return a.Deleted }) // Their names can be reused.
		err = t.readUsage(list, (*replica.Replica).Current)
	}
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(list, func(a, b ApplicationLoad) int { return cmp.Compare(b.Used(), a.Used()) })
	largest := list[:min(len(list), topApplications)]
	others := list[min(len(list), topApplications):]
	counts, _ := t.traffic.recent(time.Now(), MaxTrafficMinutes)
	others = slices.DeleteFunc(others, func(a ApplicationLoad) bool { return counts[a.Number].sum() == 0 })
	slices.SortStableFunc(others, func(a, b ApplicationLoad) int { return cmp.Compare(counts[b.Number].sum(), counts[a.Number].sum()) })
	t.ranking.at, t.ranking.apps = time.Now(), slices.Concat(largest, others[:min(len(others), topApplications)])
	return slices.Clone(t.ranking.apps), nil
}

func (t *Tracker) collectApplications(out metrics.Scrape) {
	list, err := t.rankedApplications()
	if err != nil {
		t.cfg.Log.Debug("failed to collect application metrics", "error", err)
		return
	}
	for i := range list {
		a := &list[i]
		if a.Usage != nil {
			out.Gauge("trellis_application_used_bytes", "Storage usage of the largest and busiest applications that have a replica on this node, as counted for quotas. It can be up to a minute old.", float64(a.Used()), "application", a.Name)
		}
		totals := t.traffic.totals(a.Number)
		for kind, label := range [...]string{readRequests: "read", writeRequests: "write", limitedRequests: "rate_limited"} {
			out.Counter("trellis_application_requests_total", "Requests that this node served for the largest and busiest applications.", float64(totals[kind]), "application", a.Name, "kind", label)
		}
	}
}

package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/quotas"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// These are the maximum numbers of applications for which a node reports the used part of the
// quota, and of each allowance.
const maxQuotaSeries, maxAllowanceSeries = 20, 3

// usedPart is the fraction of a quota or an allowance that an application uses.
type usedPart struct {
	app   entity.AppID
	ratio float64
}

// collectQuotas reports the applications that are closest to their quotas and allowances, among
// those in the partitions that this node leads.
func (s *Server) collectQuotas(out metrics.Scrape) {
	var limited []usedPart
	allowances := map[tables.Allowance][]usedPart{}
	counting := 0
	for _, p := range s.Node.LedPartitions() {
		view, err := s.Node.LocalView(p)
		if err != nil {
			continue // The replica has just stopped, so its next leader reports the partition.
		}
		err = cluster.WithView(view, func(v *storage.View) error {
			var readErr error
			err := storage.EachUsage(v, entity.FirstApp, func(app entity.AppID, u entity.Usage, _ bool) bool {
				if !s.Node.Residences(p)[app].IsActive() {
					return true
				}
				if u.Counting() {
					counting++
				} else if u.Quota != 0 {
					limited = append(limited, usedPart{app, float64(u.Bytes) / float64(u.Quota)})
				}
				if u.Quota != 0 {
					var used map[tables.Allowance]uint64
					used, readErr = quotas.UsedAllowances(v, app)
					for a := tables.OutcomeBytes; a <= tables.LastAllowance; a++ {
						if used[a] > 0 {
							allowances[a] = append(allowances[a], usedPart{app, float64(used[a]) / float64(a.Limit(u.Quota))})
						}
					}
				}
				return readErr == nil
			})
			return errors.Join(err, readErr)
		})
		if err != nil {
			s.cfg.Log.Warn("failed to read usage for metrics", "partition", p, "error", err)
		}
	}
	out.Gauge("trellis_usage_counting_applications", "Applications whose existing data is being counted, in the partitions that this node leads. Their quotas are not enforced yet.", float64(counting))

	ctx, cancel := context.WithTimeout(entity.WithFreshness(context.Background(), entity.Freshness{Stale: true}), time.Second)
	defer cancel()
	for name, ratio := range s.fullest(ctx, limited, maxQuotaSeries) {
		out.Gauge("trellis_application_quota_used_ratio", "Storage usage divided by the quota, for the 20 applications with the highest values in the partitions that this node leads.", ratio, "application", name)
	}
	for a, parts := range allowances {
		for name, ratio := range s.fullest(ctx, parts, maxAllowanceSeries) {
			out.Gauge("trellis_application_allowance_used_ratio", "Use of an allowance divided by its size, for the 3 applications with the highest values in the partitions that this node leads.", ratio, "allowance", a.String(), "application", name)
		}
	}
}

// fullest returns the n highest ratios by application name. It sorts parts.
func (s *Server) fullest(ctx context.Context, parts []usedPart, n int) map[string]float64 {
	slices.SortFunc(parts, func(a, b usedPart) int { return cmp.Or(cmp.Compare(b.ratio, a.ratio), cmp.Compare(a.app, b.app)) })
	ratios := map[string]float64{}
	for _, used := range parts {
		if len(ratios) == n || ctx.Err() != nil {
			break
		}
		app, err := s.Directory.ApplicationByNumber(ctx, used.app)
		if err != nil {
			continue // The application has been deleted.
		}
		// The registry can be stale, so two applications can have the same name.
		ratios[app.FullName()] = max(ratios[app.FullName()], used.ratio)
	}
	return ratios
}

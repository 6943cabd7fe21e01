package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/metrics"
)

// maxQuotaSeries is the maximum number of applications for which a node reports the used part of
// the quota.
const maxQuotaSeries = 20

// collectQuotas reports the applications that are closest to their quotas, among those in the
// partitions that this node leads.
func (s *Server) collectQuotas(out metrics.Scrape) {
	type usedPart struct {
		app   entity.AppID
		ratio float64
	}
	var limited []usedPart
	counting := 0
	for _, p := range s.Node.LedPartitions() {
		view, err := s.Node.LocalView(p)
		if err != nil {
			continue // The replica has just stopped, so its next leader reports the partition.
		}
		err = cluster.WithView(view, func(v *storage.View) error {
			return storage.EachUsage(v, entity.FirstApp, func(app entity.AppID, u entity.Usage, _ bool) bool {
				if u.Counting() {
					counting++
				} else if u.Quota != 0 {
					limited = append(limited, usedPart{app, float64(u.Bytes) / float64(u.Quota)})
				}
				return true
			})
		})
		if err != nil {
			s.cfg.Log.Warn("failed to read usage for metrics", "partition", p, "error", err)
		}
	}
	out.Gauge("trellis_usage_counting_applications", "Applications whose existing data is being counted, in the partitions that this node leads. Their quotas are not enforced yet.", float64(counting))

	slices.SortFunc(limited, func(a, b usedPart) int { return cmp.Or(cmp.Compare(b.ratio, a.ratio), cmp.Compare(a.app, b.app)) })
	ctx, cancel := context.WithTimeout(entity.WithFreshness(context.Background(), entity.Freshness{Stale: true}), time.Second)
	defer cancel()
	reported := map[string]bool{} // The registry can be stale, so two applications can have the same name.
	for _, used := range limited {
		if len(reported) == maxQuotaSeries || ctx.Err() != nil {
			break
		}
		app, err := s.Directory.ApplicationByNumber(ctx, used.app)
		if err != nil || reported[app.FullName()] {
			continue // The application has been deleted.
		}
		reported[app.FullName()] = true
		out.Gauge("trellis_application_quota_used_ratio", "Storage usage divided by the quota, for the 20 applications with the highest values in the partitions that this node leads.", used.ratio, "application", app.FullName())
	}
}

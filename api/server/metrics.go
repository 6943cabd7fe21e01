package server

import (
	"bytes"
	"fmt"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/internal/metrics"
)

// newRegistry returns the registry for all of a server's metrics. It initially contains the process
// metrics, and each component registers its own.
func newRegistry() *prometheus.Registry {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return registry
}

// renderMetrics returns all metrics in the Prometheus text format. Errors appear as comments, so
// that one failed collector does not hide the other metrics.
func (s *Server) renderMetrics() (contentType string, body []byte) {
	families, err := s.registry.Gather()
	var out bytes.Buffer
	if err != nil {
		fmt.Fprintf(&out, "# %v\n", err)
	}
	format := expfmt.NewFormat(expfmt.TypeTextPlain)
	encoder := expfmt.NewEncoder(&out, format)
	for _, family := range families {
		if err := encoder.Encode(family); err != nil {
			fmt.Fprintf(&out, "# %v\n", err)
		}
	}
	return string(format), out.Bytes()
}

// collect reports the metrics that belong to no single component.
func (s *Server) collect(out metrics.Scrape) {
	out.Gauge("trellis_build_info", "Always 1. The labels identify the running build.", 1, "version", s.cfg.API.Version, "commit", buildinfo.Commit(), "goversion", runtime.Version())
	paused := 0.0
	if s.Node.Paused() {
		paused = 1
	}
	out.Gauge("trellis_cluster_paused", "1 if the cluster has been restored and not yet resumed, otherwise 0.", paused)
	resealed := 0.0
	if s.Node.LastResealStatus().Resealed {
		resealed = 1
	}
	out.Gauge("trellis_cluster_resealed", "1 if all nodes encrypt with the same key and no stored value needs another key, otherwise 0.", resealed)
	if b, err := s.backupStatus(); err == nil && b != nil {
		last := b.Since
		if b.Last != nil {
			last = b.Last.Started
			out.Gauge("trellis_backup_last_bytes", "Size of the last scheduled backup.", float64(b.Last.Bytes))
			out.Gauge("trellis_backup_last_duration_seconds", "Duration of the last scheduled backup.", float64(b.Last.Finished-b.Last.Started)/1000)
		}
		out.Gauge("trellis_backup_last_timestamp_seconds", "Start time of the last scheduled backup, or of the schedule if there is no backup yet. A value older than the backup interval means that backups are failing; GET /status reports the error.", float64(last)/1000)
		out.Gauge("trellis_backup_interval_seconds", "Interval between scheduled backups.", s.cfg.Backups.Interval.Seconds())
	}
	s.collectCertificates(out)
	s.collectQuotas(out)
}

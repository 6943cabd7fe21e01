package sites

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/bytecache"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config configures a [Service].
type Config struct {
	// APINames lists the host names that the operator has configured for the API. They never serve
	// a site.
	APINames []string
	// BaseURL is the public URL of the API, or empty if none is configured.
	BaseURL string
	// Development enables serving each site to local clients on APP.ORG.localhost.
	Development bool
	// CacheBytes is the size of the cache of manifests. Zero disables the cache.
	CacheBytes int64
}

// Cluster is the subset of a node's methods that a [Service] uses.
type Cluster interface {
	cluster.Viewer
	// Version returns the version of an application that a read with ctx would observe.
	Version(ctx context.Context, app entity.AppID) (entity.Version, error)
	// IsRegistryRecent reports whether the local registry is known to have all acknowledged changes.
	IsRegistryRecent() bool
}

// Parts holds the dependencies of a [Service].
type Parts struct {
	Cluster   Cluster
	Directory *directory.Directory
	Assets    *assets.Store
	Metrics   prometheus.Registerer // may be nil
}

// Service deploys and serves the sites of all applications. It is safe for concurrent use.
type Service struct {
	parts       Parts
	development bool
	baseURL     string
	apiNames    map[string]bool
	local       context.Context // selects the local replica, however stale it is

	hosts     atomic.Pointer[hostTable]              // nil until the first use
	reloading sync.Mutex                             // held while hosts is replaced
	manifests *bytecache.Cache[entity.ID, *manifest] // keyed by the ID of the blob

	deployments prometheus.Counter
}

// New returns a Service.
func New(cfg Config, parts Parts) *Service {
	s := &Service{
		parts: parts, development: cfg.Development, baseURL: cfg.BaseURL, apiNames: make(map[string]bool),
		manifests:   bytecache.New[entity.ID, *manifest](int(cfg.CacheBytes)),
		local:       entity.WithFreshness(context.Background(), entity.Freshness{Stale: true}),
		deployments: metrics.Counter(parts.Metrics, "trellis_site_deployments_total", "Total number of site releases that were uploaded through this node."),
	}
	for _, name := range cfg.APINames {
		s.apiNames[string(normalizeHost([]byte(name)))] = true
	}
	metrics.GaugeFunc(parts.Metrics, "trellis_site_manifest_cache_bytes", "Memory used by the cached file lists of site releases, in bytes.", s.manifests.Bytes)
	return s
}

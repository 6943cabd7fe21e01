// Package deployments changes an application's settings, functions and site, completely or not at
// all.
//
// Every route converts its request to one [command.SubmitDeployment]; see plan.go. The state
// machine applies it immediately, unless the stored entities must first be migrated, validated or
// indexed. It then starts a build, which the task in build.go advances while clients continue to
// use the former settings, code and data. docs/guides/deploy-settings.md describes the behavior,
// and raftfsm/internal/data/deployments.go the replicated part.
package deployments

import (
	"log/slog"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/api/internal/ext/sites"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage/entity"
)

// Parts holds the extensions that own the parts of a deployment.
type Parts struct {
	Config    *appconfig.Service
	Functions *functions.Service
	Sites     *sites.Service
	Schemas   *validation.Validator
}

// service plans and builds the deployments of all applications. It is safe for concurrent use.
type service struct {
	Parts

	cluster   cluster.Node
	directory *directory.Directory
	backoff   time.Duration // delay before a build repeats a failed step
	log       *slog.Logger
	// steps lets each organization run one step at a time. Their memory alone must not limit the
	// steps, because they could then fill the share in which their migrations must be admitted.
	steps fairshare.Locks[entity.ID]

	builds *prometheus.CounterVec
	pauses prometheus.Counter
}

// Install adds the routes and the task of deployments, and deploys the settings of collections.
func Install(h *ext.Host, parts Parts) {
	s := &service{
		Parts: parts, cluster: h.Cluster, directory: h.Directory, backoff: h.Backoff, log: h.Log.With("part", "deployments"),
		builds: metrics.CounterVec(h.Metrics, "trellis_deployments_builds_total", "Builds that this node has completed, by state: active, failed or passed.", "state"),
		pauses: metrics.Counter(h.Metrics, "trellis_deployments_pauses_total", "Times that a build has paused writes for up to one second in order to activate."),
	}
	s.builds.WithLabelValues(entity.DeploymentFailed.String()) // An alert needs a zero to detect the first failure.
	h.AddRoutes(s.routes()...)
	// A step lasts for the whole build, which ends itself if it makes no progress.
	h.AddTasks(background.Kind{Name: entity.TaskDeploy, Run: s.runBuild, Timeout: math.MaxInt64 / 2, MaxAttempts: math.MaxInt})
	h.Collections.UseDeployer(s)
}

package functions

import (
	"context"
	"embed"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/sdk"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config holds the operator's settings.
type Config struct {
	Enabled       bool              `key:"functions" default:"true" help:"allow the organizations in --functions-orgs to deploy and run functions"`
	EmailsPerHour int               `key:"functions-emails-per-hour" default:"200" range:"1,1000000" help:"emails that the functions of one organization may send per hour, counted on each node; further emails wait in the queue"`
	Organizations []string          `key:"functions-orgs" help:"names or UUIDs of the organizations that may run functions, or * for all (default on an exposed server: the first organization); a loopback server also allows the organization that was created with the setup link"`
	Memory        int64             `key:"functions-mb" unit:"MiB" range:"32,1048576" help:"memory for cached function code and function logs, in MiB; 0 derives the size from the available memory"`
	AllowPrivate  egress.Exceptions `key:"functions-allow-private" bare:"true" help:"loopback and private addresses from which functions may fetch, as host:port; true allows all, which is unsafe unless all deployed code is trusted"`
	BaseURL       string            `key:"functions-base-url" help:"URL of the API in the links that functions create, if there is no --base-url; unlike that setting, it does not make the server exposed; trellis dev sets it"`
}

// DefaultConfig returns the default settings.
func DefaultConfig() Config { return setting.WithDefaults(Config{Memory: 192 << 20}) }

// Cluster is the part of a node that functions use. Its Propose method must validate schemas,
// and must be wrapped by [Meter].
type Cluster interface {
	entities.Cluster
	LivePeers() []string
	// CheckLeader returns a NoReplica error if the leader of the application's partition is another
	// node.
	CheckLeader(ctx context.Context, app entity.AppID) error
}

// Parts holds the dependencies of a [Service].
type Parts struct {
	// Email sends the emails of functions. If it is nil, they appear in the function log.
	Email email.Sender
	// Backoff and MaxBackoff are the first and the longest delay before a queued call is retried.
	Backoff, MaxBackoff time.Duration

	Cluster   Cluster
	Resources *fairshare.Resources
	Node      string // this node's name
	Directory *directory.Directory
	Data      *entities.Handlers
	Validator *validation.Validator
	// CallPeer calls a handler of [Service.PeerCalls] on another node.
	CallPeer func(ctx context.Context, node, path string, body []byte) ([]byte, error)
	// HasAdminMFAToken reports whether text contains the mfa_token of an administrator.
	HasAdminMFAToken func(text string) bool
	// Protocol returns the protocol version of the cluster.
	Protocol func() uint32
	// Paused reports whether the cluster is a restored copy that must not contact other systems.
	Paused func() bool
	// ClockJump returns the time to which the clock has recently jumped ahead, or the zero time. Calls
	// that are due before that time must wait. The queues are woken when the result changes.
	ClockJump func() time.Time
	// ServeAction serves a request of ctx.app in process, as the client of the application. If app is
	// zero, the request has only the rights of its own credentials.
	ServeAction func(app entity.ID, req *http.Request) (*http.Response, error)
	Log         *slog.Logger
	Metrics     prometheus.Registerer
}

// Service runs the functions of all applications on one node. It is safe for concurrent use.
type Service struct {
	parts     Parts
	config    Config
	libraries [programKinds]*sandbox.Library
	engine    *sandbox.Engine
	programs  programs
	logs      logs
	queues    queues
	runner    *runner

	egress      *egress.Client
	stopping    context.Context // canceled by StopActions
	stopActions context.CancelFunc
	fetches     *prometheus.CounterVec

	runs      *prometheus.CounterVec
	durations *prometheus.HistogramVec
	conflicts prometheus.Counter
	streams   prometheus.Gauge

	migrated   prometheus.Counter
	migrations *prometheus.CounterVec
}

//go:embed js/*.js
var scripts embed.FS

// loadLibraries returns the embedded modules for each kind of program. The file js/NAME.js is the
// module "trellis:NAME". The services of a process share the result, and so its compiled code.
var loadLibraries = sync.OnceValues(func() (libraries [programKinds]*sandbox.Library, err error) {
	modules := map[string]string{}
	files, err := scripts.ReadDir("js")
	if err != nil {
		return libraries, fmt.Errorf("list embedded modules: %w", err)
	}
	for _, file := range files {
		text, err := scripts.ReadFile("js/" + file.Name())
		if err != nil {
			return libraries, fmt.Errorf("read embedded module: %w", err)
		}
		name := strings.TrimSuffix(file.Name(), ".js")
		if name != "trellis" {
			name = "trellis:" + name
		}
		modules[name] = string(text)
	}
	precompiled := []string{"trellis", "trellis:app", "trellis:before", "trellis:migration", "trellis:query"}
	libraries[basicProgram] = &sandbox.Library{Modules: maps.Clone(modules), Precompiled: precompiled}
	library, err := sdk.Files.ReadFile("client.js")
	modules["trellis:client"] = string(library)
	libraries[actionProgram] = &sandbox.Library{Modules: modules, Precompiled: precompiled}
	return libraries, err
})

// New returns a service, which the caller must close.
func New(config Config, parts Parts) (*Service, error) {
	libraries, err := loadLibraries()
	if err != nil {
		return nil, err
	}
	parts.Log = parts.Log.With("part", "functions")
	engine, err := sandbox.New(sandbox.Config{Resources: parts.Resources, CacheBytes: config.Memory / 4 * 3, Log: parts.Log, Metrics: parts.Metrics})
	if err != nil {
		return nil, err
	}
	stopping, stopActions := context.WithCancel(context.Background())
	migrations := metrics.CounterVec(parts.Metrics, "trellis_functions_migrations_total", "Migrations that a build has finished, or whose handler has failed, by outcome: finished or failed.", "outcome")
	migrations.WithLabelValues(stateFailed) // The alert needs a zero to detect the first failure.
	return &Service{
		egress: egress.NewClient(egress.DefaultConfig(), egress.ClientOptions{Guarded: true, Except: config.AllowPrivate, Connections: maxHostConnections}), stopping: stopping, stopActions: stopActions,
		fetches: metrics.CounterVec(parts.Metrics, "trellis_functions_fetches_total", "Outbound requests of functions by outcome: ok, failed or blocked.", "outcome"),

		parts: parts, config: config, libraries: libraries, engine: engine,
		programs:   programs{limit: config.Memory / 8, byApp: map[entity.AppID]*deployed{}},
		logs:       logs{limit: config.Memory / 8, orgs: map[entity.ID]*orgLog{}},
		runner:     newRunner(parts.Metrics),
		runs:       metrics.CounterVec(parts.Metrics, "trellis_functions_runs_total", "Function runs by kind and outcome.", "kind", "outcome"),
		durations:  metrics.Durations(parts.Metrics, "trellis_functions_run_duration_seconds", "Duration of function runs, including all attempts.", "kind"),
		conflicts:  metrics.Counter(parts.Metrics, "trellis_functions_conflicts_total", "Attempts of mutations that failed validation."),
		streams:    metrics.Gauge(parts.Metrics, "trellis_functions_streams", "Endpoints that are streaming their responses."),
		migrated:   metrics.Counter(parts.Metrics, "trellis_functions_migrated_entities_total", "Entities that have passed through migrations, including those of dry runs."),
		migrations: migrations,
	}, nil
}

// Close frees the cached programs and makes current and future runs fail.
func (s *Service) Close() {
	s.stopActions()
	s.engine.Close()
	s.egress.Close()
}

// checkEnabled returns a FunctionsDisabled error unless the application may run code.
func (s *Service) checkEnabled(ctx context.Context, app *wire.Application) error {
	if !s.config.Enabled {
		return fault.New(fault.FunctionsDisabled, "functions are disabled on this server by --functions=false")
	}
	approved, err := s.parts.Directory.IsApproved(ctx, s.config.Organizations, app)
	if err != nil {
		return err
	}
	if approved {
		return nil
	}
	return fault.New(fault.FunctionsDisabled, "organization %s may not run functions; the operator must add it to --functions-orgs and restart the server", app.OrganizationName)
}

func invalid(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}

// tenantOverload marks an Overloaded error that does not indicate a failure of the cluster.
type tenantOverload struct{ error }

func (e tenantOverload) Unwrap() error { return e.error }

// withBudget returns a context that has a budget. The caller must release each of its charges.
func (s *Service) withBudget(ctx context.Context, app *wire.Application) context.Context {
	if fairshare.BudgetOf(ctx) != nil {
		return ctx
	}
	return fairshare.WithBudget(ctx, s.newBudget(app))
}

// newBudget returns a budget for work that no request pays for.
func (s *Service) newBudget(app *wire.Application) *fairshare.ResourceBudget {
	return s.parts.Resources.NewBudget(fairshare.Client{}.In(uint32(app.Number)).For(app.Organization))
}

package management

import (
	"context"
	"log/slog"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Cluster is the subset of a node's methods that the handlers use.
type Cluster interface {
	cluster.Node
	ChoosePartition(sandbox bool) (entity.Partition, error) // selects the partition for a new application
	ClockSetback() time.Duration                            // returns the size of a recent backward jump of the clock
}

// Config configures the management API.
type Config struct {
	NewApplications   string        `key:"new-applications" default:"owner" choices:"open,owner" help:"initial access mode of new applications: owner (users can see only their own entities) or open (Usergrid's defaults: users have full access, and so do guests in a sandbox)"`
	PurgeAfter        time.Duration `key:"purge-after" default:"720h" range:"0s," help:"retention period for the data of a deleted application or organization"`
	DeleteUnconfirmed bool          `key:"delete-unconfirmed,noflag" help:"allows a request to delete an application without supplying the application's name as confirmation"`

	MaxApplications  int `key:"max-applications,noflag" default:"1000" range:"1," help:"number of applications in an organization, including deleted ones, beyond which only the superuser can create more"`
	MaxOrganizations int `key:"max-organizations,noflag" default:"10000" range:"1," help:"number of organizations, including deleted ones, beyond which only the superuser can create more"`
	MaxActivities    int // number of activities that are kept for each organization

	// ReservedOrganizations lists the names that the operator's settings approve for a feature. Only
	// the superuser may create an organization with one of them.
	ReservedOrganizations []string

	SandboxName string // name of the application that is created with each new organization
	// LocalSandboxes makes new sandboxes open by default, so that only local callers can use them.
	LocalSandboxes bool
	// MaxMeasured is the maximum number of entities that one request to a _size endpoint may scan.
	MaxMeasured uint64
	// SettingPrefix is the name prefix of the custom settings that an organization may have in
	// addition to the predefined settings.
	SettingPrefix string
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{SandboxName: "sandbox", SettingPrefix: "usergrid.view.", MaxMeasured: 1_000_000, MaxActivities: 1000})
}

// Parts holds the dependencies of the handlers. All fields are required.
type Parts struct {
	Cluster   Cluster
	Directory *directory.Directory
	Accounts  *accounts.Accounts
	Passwords *password.Checker // verifies the restore passwords of deleted applications
	Engine    *query.Engine     // runs feed queries
	Log       *slog.Logger
}

// Handlers serves management requests. It is safe for concurrent use.
type Handlers struct {
	Parts
	cfg Config

	// CancelTask cancels a task. An extension can replace it, to end the job that the task belongs to.
	CancelTask func(context.Context, *entity.Task) error
	// CheckAPIName, if not nil, returns an error if a host name must not appear in the base URL of the
	// API.
	CheckAPIName func(ctx context.Context, host string) error
}

// New creates the management handlers.
func New(cfg Config, parts Parts) *Handlers {
	h := &Handlers{Parts: parts, cfg: cfg}
	h.Log = parts.Log.With("part", "management")
	h.CancelTask = func(ctx context.Context, t *entity.Task) error {
		_, err := cluster.Do(ctx, h.Cluster, command.Unrestricted(), t.App, command.CancelTask{ID: t.ID})
		return err
	}
	return h
}

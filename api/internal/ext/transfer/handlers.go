package transfer

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Cluster is the subset of a node's methods that the handlers use.
type Cluster interface {
	cluster.Node
	// Protocol returns the protocol version that the cluster uses.
	Protocol() uint32
	// LongView returns a storage view of app that is intended for a long-running scan of the whole
	// application.
	LongView(ctx context.Context, app entity.AppID) (*storage.View, error)
}

// Directory provides the role and secret operations that the handlers use.
type Directory interface {
	// Respell replaces a username or an address with the spelling that an account has or will have.
	Respell(ctx context.Context, app entity.AppID, name *string) error
	// SeedRoles creates the default roles of an application. Later calls have no effect.
	SeedRoles(ctx context.Context, app auth.Application, number entity.AppID) error
	// Seal encrypts a secret for storage, Reseal replaces its key, and Open decrypts it.
	Seal(owner entity.ID, kind byte, secret []byte) ([]byte, error)
	Reseal(owner entity.ID, kind byte, sealed []byte) ([]byte, bool, error)
	Open(owner entity.ID, kind byte, sealed []byte) ([]byte, error)

	// CheckGroupRules and CheckRole ensure that users cannot bypass a row-level rule by adding
	// themselves to a group. CheckGroupRules rejects rules that depend on group membership if users
	// are free to join any group. CheckRole rejects role permissions that would let users join any
	// group if such a rule already exists.
	CheckGroupRules(ctx context.Context, app auth.Application, number entity.AppID, rules *entity.RowRules) error
	CheckRole(ctx context.Context, app auth.Application, number entity.AppID, role string, permissions []string) error
	// RestrictRoles revokes the permission to join arbitrary groups. It changes only the roles that
	// callers hold by default.
	RestrictRoles(ctx context.Context, app auth.Application, number entity.AppID) error
	// ApplicationByID and IsOpenByDefault find out whether nobody has chosen an application's open
	// access.
	ApplicationByID(ctx context.Context, id entity.ID) (*directory.Application, error)
	IsOpenByDefault(ctx context.Context, app *wire.Application) (bool, error)
}

// Settings reads and writes an application's configuration: its properties, rate limits and
// identity providers.
type Settings interface {
	// Carried returns the application's settings for inclusion in an export. Secret values are
	// included only if secrets is true.
	Carried(ctx context.Context, app entity.ID, secrets bool) (transfer.Application, error)
	// Carry applies imported settings to an application. Settings that are absent are removed if
	// exact is true, and otherwise left unchanged. If a setting is invalid, Carry applies the rest
	// and returns an IllegalArgument error. It calls warn for each identity provider that it skips
	// because the export omits the secret.
	Carry(ctx context.Context, app entity.ID, a *transfer.Application, exact bool, warn func(string)) error
}

// workingBytes is the memory for a streamed export, a step of a job, or the decoded lists of an
// imported line. The first two hold a batch, or a few copies of one large entity.
const workingBytes = 16 << 20

// Config limits exports and imports.
type Config struct {
	MaxDuration time.Duration // time limit for a streamed export; deleted data stays on disk while an export runs
	// Resources provides the budgets of streamed exports. If it is nil, they have no limits.
	Resources *fairshare.Resources
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config {
	return Config{MaxDuration: 2 * time.Hour}
}

// Handlers serves exports and imports and runs the steps of their tasks. It is safe for concurrent
// use.
type Handlers struct {
	cfg     Config
	cluster Cluster
	dir     Directory
	data    Data
	apps    Settings
	engine  *query.Engine
	schemas *validation.Validator
	starts  fairshare.Locks[entity.AppID] // held while a job with a file is created

	snapshots snapshots
}

// New returns the export and import handlers.
func New(cfg Config, cluster Cluster, dir Directory, data Data, apps Settings, engine *query.Engine, schemas *validation.Validator) *Handlers {
	return &Handlers{cfg: cfg, cluster: cluster, dir: dir, data: data, apps: apps, engine: engine, schemas: schemas}
}

// requireProtocol returns a NotImplemented error that names a feature if the cluster's protocol is
// older than needed. A job must check it before it starts, because any node can run its steps.
func (h *Handlers) requireProtocol(needed uint32, feature string) error {
	if h.cluster.Protocol() < needed {
		return fault.New(fault.NotImplemented, "%s needs protocol %d; retry after all nodes are upgraded", feature, needed)
	}
	return nil
}

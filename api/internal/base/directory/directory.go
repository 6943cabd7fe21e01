package directory

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Cluster is the subset of a node's methods that the directory uses.
type Cluster interface {
	cluster.Node
	// Version returns an application's version number, which increases whenever the application's
	// principals change. For the management application, the version increases on every write other
	// than one that creates a token. The [entity.Freshness] in ctx determines how stale the result
	// may be.
	Version(ctx context.Context, app entity.AppID) (entity.Version, error)
}

// Config configures a [Directory]. Only CacheEntries and RecordsOpenChoice are required.
type Config struct {
	NewApplicationQuota int64 `key:"new-application-quota-mb" unit:"MiB" range:"0,1073741824" help:"storage quota of each new application, including sandboxes, in MiB; 0 means unlimited"`

	OpenApplications []string `key:"open-applications" help:"applications (ORG/APP or UUID, or * for all) that are open by default and stay open to all callers"`
	// RecordsOpenChoice reports whether all nodes store [OpenChosen]. Until they do, an administrator
	// cannot rely on a choice being recorded, so [Directory.CheckOpenAccess] admits all callers.
	RecordsOpenChoice func() bool

	Loopback     bool   // whether the server is not exposed; see [Directory.IsApproved]
	TestUsername string // username of the administrator account that is reserved for testing; empty if there is none
	CacheEntries int    // maximum number of entries in each cache; also limits their total size
	// Warn, if not nil, reports that an application's default role grants unrestricted access to
	// every user. It is called at most once per application, when one of the application's users
	// makes a request. It is not called for applications that are intentionally unrestricted.
	Warn func(app entity.ID)
	// Keys holds the keys for encrypting stored secrets, newest first. If Keys is empty, the
	// cluster key is used instead. That offers less protection, because the cluster key is stored
	// alongside the encrypted data.
	Keys [][]byte

	// IsPendingReset, if not nil, reports whether the node is waiting for a quorum in order to give
	// the superuser this password and no second factor. The password is accepted in the meantime,
	// because restoring the quorum can require the superuser.
	IsPendingReset func(password string) bool
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config { return setting.WithDefaults(Config{CacheEntries: 10_000}) }

// Directory resolves names and credentials. It is safe for concurrent use.
type Directory struct {
	cfg       Config
	cluster   Cluster
	tokenKey  auth.Key
	passwords *password.Checker
	hmacKey   [32]byte // per-process random key used to derive credential cache keys
	ring      *seal.Ring
	patching  lockFunc[entity.ID]    // held during the update of a record; see AdmitPatch
	compiling lockFunc[entity.AppID] // held while a large set of permissions is compiled

	// A [loader] holds these locks. It may lock an organization after an application.
	loadingApplications, loadingOrganizations lockFunc[string]

	organizations cache[string, *Organization]
	routes        cache[route, entity.ID]
	applications  cache[entity.ID, *Application] // nil if the organization is deleted
	numbers       cache[entity.AppID, entity.ID]
	tokens        cache[[32]byte, session]
	clients       cache[[32]byte, *auth.Principal]
	grantees      cache[callerIn, granteeList]
	grants        cache[grantee, granteePermissions]
	models        cache[entity.AppID, accessModel]
	unrestricted  cache[entity.AppID, bool]
	seeded        cache[entity.AppID, struct{}]
	warned        cache[entity.AppID, struct{}]
	usages        cache[[32]byte, *tokenUsage]

	first atomic.Value // caches the *organizationOrigin of firstOrganization

	uses chan pendingUse // see [Directory.StartRecordingUses]
}

// New creates a Directory for the cluster with the given master key. A Directory does not need to
// be closed.
func New(cfg Config, key [32]byte, node Cluster, passwords *password.Checker) (*Directory, error) {
	if cfg.CacheEntries < 1 {
		return nil, fmt.Errorf("directory: CacheEntries must be at least 1 (got %d)", cfg.CacheEntries)
	}
	d := &Directory{
		cfg: cfg, cluster: node, tokenKey: auth.DeriveKey(key, "token"), passwords: passwords,
		organizations: newCache[string, *Organization](cfg.CacheEntries),
		routes:        newCache[route, entity.ID](cfg.CacheEntries),
		applications:  newCache[entity.ID, *Application](cfg.CacheEntries),
		numbers:       newCache[entity.AppID, entity.ID](cfg.CacheEntries),
		tokens:        newCache[[32]byte, session](cfg.CacheEntries),
		clients:       newCache[[32]byte, *auth.Principal](cfg.CacheEntries),
		models:        newCache[entity.AppID, accessModel](cfg.CacheEntries),
		grantees:      newCache[callerIn, granteeList](cfg.CacheEntries),
		grants:        newCache[grantee, granteePermissions](cfg.CacheEntries),
		unrestricted:  newCache[entity.AppID, bool](cfg.CacheEntries),
		seeded:        newCache[entity.AppID, struct{}](cfg.CacheEntries),
		warned:        newCache[entity.AppID, struct{}](cfg.CacheEntries),
		usages:        newCache[[32]byte, *tokenUsage](cfg.CacheEntries),
		uses:          make(chan pendingUse, maxPendingUses),

		patching:             newLockFunc[entity.ID](),
		compiling:            newLockFunc[entity.AppID](),
		loadingApplications:  newLockFunc[string](),
		loadingOrganizations: newLockFunc[string](),
	}
	if _, err := rand.Read(d.hmacKey[:]); err != nil {
		return nil, fmt.Errorf("directory: generate HMAC key: %w", err)
	}
	own := auth.DeriveKey(key, "seal")
	var err error
	if d.ring, err = seal.NewRing(append(slices.Clone(cfg.Keys), own[:])...); err != nil {
		return nil, fmt.Errorf("directory: create key ring: %w", err)
	}
	return d, nil
}

// propose proposes a command. If the command is rejected, propose returns the rejection as an
// error.
func (d *Directory) propose(ctx context.Context, app entity.AppID, op command.Op) (command.Outcome, error) {
	return cluster.Do(ctx, d.cluster, command.Unrestricted(), app, op)
}

// version returns an application's version number, which increases whenever the application's
// principals change. For the management application, it also increases when organizations or
// applications change.
func (d *Directory) version(ctx context.Context, app entity.AppID) (uint64, error) {
	v, err := d.cluster.Version(ctx, app)
	return v.Principals, err
}

// withView calls f with a transient view, because the directory keeps only small parts of the
// entities that it reads, or reserves memory for them.
func (d *Directory) withView(ctx context.Context, app entity.AppID, f func(*storage.View) error) error {
	return cluster.Read(ctx, d.cluster, app, func(v *storage.View) error { return f(v.Transient()) })
}

// wrapRead annotates err with a description of the failed read. Errors that already have an error
// code are returned unchanged.
func wrapRead(what string, err error) error {
	if err == nil {
		return nil
	}
	if fault.CodeOf(err) != fault.Uncaught {
		return err
	}
	return fmt.Errorf("directory: %s: %w", what, err)
}

package server

import (
	"crypto/tls"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/redact"
	"github.com/trellisdb/trellis/api/internal/ext/uploads"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters/requests"
	"github.com/trellisdb/trellis/api/internal/usergrid/management"
	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/internal/tracing"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/query"
)

// Config holds the configuration of each server component, and the options that affect several
// components. Every tagged field, at any depth, is a setting; see package [setting].
//
// Use [DefaultConfig] to obtain initial values, or [ParseSettings] and [Config.Resolve] to apply an
// operator's settings. [Start] fills in the following, so the caller does not need to set them:
//   - the node's address and logger
//   - the cluster keys
//   - the metrics registry
//   - the Directory.Warn callback
type Config struct {
	Addr          string `key:"http-addr" default:"127.0.0.1:8080" help:"listen address of the REST API; with --domain, it serves local programs without TLS"`
	MetricsAddr   string `key:"metrics-addr" help:"listen address that serves /metrics and the detailed /status without authentication, such as 127.0.0.1:8083 (default: only the superuser can read them, through the REST API)"`
	TLSCertFile   string `key:"tls-cert" help:"PEM file with the TLS certificate chain for the REST API; requires --tls-key"`
	TLSKeyFile    string `key:"tls-key" help:"PEM file with the private key for --tls-cert"`
	SecretKeyFile string `key:"secret-key-file" help:"file with the keys that encrypt stored secrets, one per line, newest first (default: use the cluster secret)"`
	PushCAFile    string `key:"push-ca-file,noflag" help:"a PEM file with the root certificates used to verify push services and webhook receivers, instead of the system's root certificates"`
	// SuperuserPassword is applied at startup, unless an earlier startup of the cluster has already
	// applied the same value. If it is empty, the superuser keeps the current password, if any; see
	// Server.Password.
	SuperuserPassword string `key:"superuser-password,noflag" help:"the superuser's password; if it is empty, the first start generates one"`

	TLS *tls.Config // TLS configuration of the REST API; nil means plain HTTP
	// Exposed reports whether other machines can reach the server. It enables warnings, and keeps
	// the links of emails out of the log.
	Exposed bool
	// Docs holds the files to serve at /docs, under their paths in the repository. It may be nil.
	Docs fs.FS

	Node           node.Config
	API            api.Config
	Query          query.Config
	Directory      directory.Config
	Accounts       accounts.Config
	Management     management.Config
	RequestCounter requests.Config
	Push           push.Config
	HTTPS          HTTPSConfig // with a domain, Start sets TLS to serve automatic certificates at Addr
	Traces         tracing.Config
	Uploads        assets.SpoolConfig
	Bucket         assets.BucketConfig
	Counters       counters.Config
	Notifications  notifications.Config
	PushServices   provider.Config
	Email          email.Config
	Recaptcha      challenge.ServiceConfig
	TestAccount    management.TestAccount
	BackupStore    BackupConfig

	Extensions

	// Challenge is the CAPTCHA that protects forms that send emails. If it is nil, the forms have
	// none, and only rate limits protect them.
	Challenge   pages.Challenge
	EmailSender email.Sender

	Objects    Objects // external object store for files; may be nil
	NewObjects bool    // whether new files are stored in Objects

	Backups *backup.Schedule // backup schedule, which must be the same on all nodes; nil disables scheduled backups

	// CheckPush, if not nil, is used instead of the push engine to validate notifiers, payloads and
	// device tokens. The server then sends no notifications.
	CheckPush notifications.Push

	// MemoryBytes is the size of the memory pool that requests, streams and background work share.
	MemoryBytes int64

	// Proposer, if not nil, wraps the cluster.Proposer through which application data is written.
	// Tests use it to interrupt requests.
	Proposer func(cluster.Proposer) cluster.Proposer
	// AccountProposer is like Proposer, but for the writes of sign-ins and credential changes.
	AccountProposer func(cluster.Proposer) cluster.Proposer

	CountTimeout time.Duration // timeout for flushing request counters and audit events during Close
	Log          *slog.Logger

	// ParseSettings sets these fields.
	memory   MemoryBudget
	explicit map[string]bool // setting keys for which the operator supplied a non-empty value

	recentLog *redact.Log // set by teeLog
}

// Objects is a bucket in an object store.
type Objects interface {
	assets.Objects
	tasks.ObjectStore
	uploads.Objects
}

// uploadsName is the subdirectory of the data directory that holds uploads in progress.
const uploadsName = "uploads"

// DefaultConfig returns the default configuration for the data directory dir. A component needs an
// entry here only for fields that are not settings.
func DefaultConfig(dir string) Config {
	return setting.WithDefaults(Config{
		Node:           node.DefaultConfig(dir),
		API:            api.DefaultConfig(),
		Query:          query.DefaultConfig(),
		Directory:      directory.DefaultConfig(),
		Accounts:       accounts.DefaultConfig(),
		Management:     management.DefaultConfig(),
		RequestCounter: requests.DefaultConfig(),
		MemoryBytes:    fairshare.DefaultMemory,
		Push:           push.DefaultConfig(),
		PushServices:   provider.DefaultConfig(),
		Email:          email.Config{SMTPConfig: email.DefaultSMTPConfig()},
		Recaptcha:      challenge.DefaultServiceConfig("", ""),
		Uploads:        assets.DefaultSpoolConfig(filepath.Join(dir, uploadsName)),
		Extensions:     defaultExtensions(),
		CountTimeout:   3 * time.Second,
	})
}

// teeLog sets c.Log to a logger that writes to log and to the log of the support bundle.
func (c *Config) teeLog(log *slog.Logger) {
	c.recentLog = new(redact.Log)
	c.Log = c.recentLog.Tee(log)
}

// setDefaults fills in the dependencies that the caller has left nil.
func (c *Config) setDefaults() (err error) {
	if log := c.Log; c.Node.Halt == nil {
		c.Node.Halt = func(err error) {
			log.Error("fatal error; stopping the node", "error", err)
			os.Exit(1)
		}
	}
	if c.Email.Host != "" && c.Email.Hello == "" {
		c.Email.Hello = email.HelloFor(c.API.BaseURL)
	}
	if c.EmailSender == nil {
		c.EmailSender, err = email.NewSender(c.Email, c.Exposed, c.Log)
		if err != nil {
			return err
		}
	}
	if c.Push.Providers == nil {
		c.Push.Providers, err = push.NewProviders(c.PushServices)
	}
	return err
}

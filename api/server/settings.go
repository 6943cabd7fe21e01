package server

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/knadh/koanf/v2"

	"github.com/trellisdb/trellis/api/internal/management"
	"github.com/trellisdb/trellis/api/internal/tracing"
	"github.com/trellisdb/trellis/api/internal/transfer"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/reload"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/seal"
)

// Settings holds the settings that an operator can configure, as plain values. The struct tags are
// the keys documented in docs/reference/configuration.md. Use [ParseSettings] to create a Settings.
type Settings struct {
	DataDir         string   `koanf:"data-dir"`
	HTTPAddr        string   `koanf:"http-addr"`
	NodeID          string   `koanf:"node-id"`
	ClusterAddr     string   `koanf:"cluster-addr"`
	GossipAddr      string   `koanf:"gossip-addr"`
	Join            []string `koanf:"join"`
	BootstrapExpect int      `koanf:"bootstrap-expect"`

	ClusterAdvertise string        `koanf:"cluster-advertise"`
	GossipAdvertise  string        `koanf:"gossip-advertise"`
	Zone             string        `koanf:"zone"`
	ReplaceAfter     time.Duration `koanf:"replace-after"`
	PurgeAfter       time.Duration `koanf:"purge-after"`
	NewApplications  string        `koanf:"new-applications"`
	NewQuotaMB       int64         `koanf:"new-application-quota-mb"`
	ZeroResets       bool          `koanf:"counters-zero-resets"`
	ClusterCert      string        `koanf:"cluster-cert"`
	ClusterKey       string        `koanf:"cluster-key"`
	ClusterCA        string        `koanf:"cluster-ca"`
	TLSCert          string        `koanf:"tls-cert"`
	TLSKey           string        `koanf:"tls-key"`

	Partitions int      `koanf:"partitions"`
	BaseURL    string   `koanf:"base-url"`
	Origins    []string `koanf:"allowed-origins"`
	Metrics    string   `koanf:"metrics-addr"`
	Proxies    []string `koanf:"trusted-proxies"`
	CacheMB    int      `koanf:"cache-mb"`
	MinFreeMB  int      `koanf:"min-free-mb"`

	ChangesKeep time.Duration `koanf:"changes-keep"`
	ChangesMB   int           `koanf:"changes-mb"`

	SlowQuery        time.Duration `koanf:"slow-query"`
	Requests         bool          `koanf:"log-requests"`
	Portal           bool          `koanf:"portal"`
	TracesTo         string        `koanf:"traces-to"`
	TraceSampleRatio float64       `koanf:"traces-share"`

	WebhooksLocalhost bool `koanf:"webhooks-allow-localhost"`

	// FunctionsEmails is the number of emails per hour that one organization's functions may send.
	FunctionsEmails int `koanf:"functions-emails-per-hour"`

	Functions     bool     `koanf:"functions"`
	FunctionsOrgs []string `koanf:"functions-orgs"`
	FunctionsMB   int      `koanf:"functions-mb"`
	// FunctionsAllowPrivate lets fetch reach loopback and private addresses.
	FunctionsAllowPrivate bool `koanf:"functions-allow-private"`

	// SuperuserName is the username of the superuser.
	SuperuserName string `koanf:"superuser-name"`
	// SuperuserPassword is the superuser's password; if it is empty, the first start generates
	// one.
	SuperuserPassword string `koanf:"superuser-password"`
	// SuperuserResetMFA removes the superuser's second factor when a new value of
	// superuser-password takes effect.
	SuperuserResetMFA bool `koanf:"superuser-reset-mfa"`
	// ClusterSecret is the shared secret that authenticates nodes, at least 32 characters long.
	ClusterSecret string `koanf:"cluster-secret"`

	ExportEndpoint    string `koanf:"export-endpoint"`
	ExportRegion      string `koanf:"export-region"`
	ExportPathStyle   bool   `koanf:"export-path-style"`
	ExportAnyEndpoint bool   `koanf:"export-any-endpoint"`

	Accounts      AccountSettings `koanf:",squash"`
	HTTPS         HTTPSSettings   `koanf:",squash"`
	Assets        AssetSettings   `koanf:",squash"`
	Push          PushSettings    `koanf:",squash"`
	Backups       BackupSettings  `koanf:",squash"`
	SecretKeyFile string          `koanf:"secret-key-file"`
	secretKeys    [][]byte        // keys that encrypt stored secrets, newest first

	memory   MemoryBudget
	explicit map[string]bool // setting keys for which the operator supplied a non-empty value
}

// minCacheMB is the minimum value of --cache-mb.
const minCacheMB = 8

// DefaultSettings returns the defaults of a server that listens on loopback only. The settings that
// [ParseSettings] derives from the [MemoryBudget] are 0.
func DefaultSettings() Settings {
	return Settings{
		DataDir: "trellis-data", HTTPAddr: "127.0.0.1:8080", SuperuserName: "superuser",
		ClusterAddr: "127.0.0.1:8081", GossipAddr: "127.0.0.1:8082", BootstrapExpect: 1,
		ReplaceAfter: 5 * time.Minute, PurgeAfter: 30 * 24 * time.Hour,
		NewApplications: management.AccessOpen, ZeroResets: true,
		Partitions: 8, MinFreeMB: 512, ChangesKeep: 24 * time.Hour, ChangesMB: 1024,
		SlowQuery: time.Second, Portal: true, TraceSampleRatio: 1,
		Functions: true, FunctionsEmails: 200,
		Accounts: defaultAccounts(),
		Assets:   AssetSettings{MaxMB: 50, UploadsMB: 2048, Store: "cluster", Keep: 192 * time.Hour},
		Push:     defaultPush(),
		HTTPS:    defaultHTTPS(),
		Backups:  BackupSettings{Every: 24 * time.Hour, Keep: 7, LogEvery: 10 * time.Second, LogHoldMB: 1024, Endpoint: "https://s3.amazonaws.com"},
	}
}

// SettingKeys returns the keys of all settings and, separately, the keys of the settings whose
// values are lists.
func SettingKeys() (all, lists []string) { return keysOf(reflect.TypeFor[Settings]()) }

// keysOf is like [SettingKeys] for the struct type t, including its nested structs.
func keysOf(t reflect.Type) (all, lists []string) {
	for field := range t.Fields() {
		key := field.Tag.Get("koanf")
		switch {
		case key == "":
		case field.Type.Kind() == reflect.Struct:
			nested, nestedLists := keysOf(field.Type)
			all, lists = append(all, nested...), append(lists, nestedLists...)
		case field.Type.Kind() == reflect.Slice:
			all, lists = append(all, key), append(lists, key)
		default:
			all = append(all, key)
		}
	}
	return all, lists
}

// ParseSettings returns the default settings overridden by values, and validates the result. Each
// value must have the type of the corresponding field or be a string such as "true" or "5m". A nil
// value selects the default. An unknown key is an error.
func ParseSettings(values map[string]any) (*Settings, error) {
	defaults := DefaultSettings()
	c := DefaultSettings()
	c.explicit = map[string]bool{}
	known, lists := SettingKeys()
	k := koanf.New("\x00") // Setting keys are flat, so use a path delimiter that never occurs in a key.
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if !slices.Contains(known, key) {
			return nil, fmt.Errorf("unknown setting %q", key)
		}
		value := values[key]
		// Treat an empty value as not set. Deployment templates often leave values empty, and that
		// must not disable a safe default.
		c.explicit[key] = value != nil && value != ""
		if text, ok := value.(string); ok && slices.Contains(lists, key) {
			value = strings.FieldsFunc(text, func(r rune) bool { return r == ',' })
		}
		if err := k.Set(key, value); err != nil {
			return nil, fmt.Errorf("apply setting %s: %w", key, err)
		}
	}
	if err := k.Unmarshal("", &c); err != nil {
		return nil, fmt.Errorf("decode configuration: %w", err)
	}
	c.SuperuserName = cmp.Or(c.SuperuserName, defaults.SuperuserName)
	if err := c.applyDomains(); err != nil {
		return nil, err
	}
	c.applyExposedDefaults()
	c.applyMemoryDefaults(ProcessMemory())
	if err := c.check(); err != nil {
		return nil, err
	}
	return &c, nil
}

// readKeys loads the keys that encrypt stored secrets. The cluster secret is always included as a
// key, so that data encrypted with it remains readable if the operator later adds
// --secret-key-file.
func (c *Settings) readKeys() error {
	c.secretKeys = nil
	if c.SecretKeyFile != "" {
		text, err := os.ReadFile(c.SecretKeyFile)
		if err != nil {
			return fmt.Errorf("read --secret-key-file: %w", err)
		}
		if c.secretKeys, err = seal.Parse(string(text)); err != nil {
			return fmt.Errorf("parse --secret-key-file %s: %w", c.SecretKeyFile, err)
		}
	}
	if c.ClusterSecret != "" {
		c.secretKeys = append(c.secretKeys, []byte(c.ClusterSecret))
	}
	return nil
}

func (c *Settings) check() error {
	switch {
	case c.DataDir == "":
		return fmt.Errorf("--data-dir must not be empty")
	case c.BootstrapExpect < 1 || c.BootstrapExpect > 5:
		return fmt.Errorf("--bootstrap-expect must be between 1 and 5 (got %d)", c.BootstrapExpect)
	case (len(c.Join) > 0 || c.BootstrapExpect > 1) && c.ClusterSecret == "":
		return fmt.Errorf("TRELLIS_CLUSTER_SECRET must be set for a multi-node cluster; use the same value on all nodes")
	case c.ClusterSecret != "" && len(c.ClusterSecret) < seal.MinKey:
		return fmt.Errorf("TRELLIS_CLUSTER_SECRET must have at least %d characters (got %d); generate one with: openssl rand -base64 32", seal.MinKey, len(c.ClusterSecret))
	case c.SuperuserPassword != "" && strings.TrimSpace(c.SuperuserPassword) == "":
		return fmt.Errorf("TRELLIS_SUPERUSER_PASSWORD must not consist only of whitespace")
	case c.NodeID != "" && !entity.ValidNodeName(c.NodeID):
		return fmt.Errorf("--node-id must be 1 to %d letters, digits, dots, dashes or underscores (got %q)", entity.MaxNodeName, c.NodeID)
	case c.ReplaceAfter < 10*time.Second:
		return fmt.Errorf("--replace-after must be at least 10s (got %s)", c.ReplaceAfter)
	case c.ChangesKeep < time.Minute:
		return fmt.Errorf("--changes-keep must be at least 1m (got %s)", c.ChangesKeep)
	case c.ChangesMB < 1 || c.ChangesMB > 1<<20:
		return fmt.Errorf("--changes-mb must be between 1 and 1048576 (got %d)", c.ChangesMB)
	case c.SlowQuery < 0:
		return fmt.Errorf("--slow-query must not be negative (got %s)", c.SlowQuery)
	case c.PurgeAfter < 0:
		return fmt.Errorf("--purge-after must not be negative (got %s)", c.PurgeAfter)
	case c.NewApplications != management.AccessOpen && c.NewApplications != management.AccessOwner:
		return fmt.Errorf("--new-applications must be open or owner (got %q)", c.NewApplications)
	case c.NewQuotaMB < 0 || c.NewQuotaMB > 1<<30:
		return fmt.Errorf("--new-application-quota-mb must be between 0 and 1073741824 (got %d)", c.NewQuotaMB)
	case (c.ClusterCert == "") != (c.ClusterKey == "") || (c.ClusterCert == "") != (c.ClusterCA == ""):
		return fmt.Errorf("--cluster-cert, --cluster-key and --cluster-ca must be set together")
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return fmt.Errorf("--tls-cert and --tls-key must be set together")
	case c.Partitions < 1 || c.Partitions > 1024:
		return fmt.Errorf("--partitions must be between 1 and 1024 (got %d)", c.Partitions)
	case c.CacheMB < minCacheMB || c.CacheMB > 1<<20:
		return fmt.Errorf("--cache-mb must be 0 or between %d and 1048576 (got %d)", minCacheMB, c.CacheMB)
	case c.MinFreeMB < 64 || c.MinFreeMB > 1<<30:
		return fmt.Errorf("--min-free-mb must be between 64 and 1073741824 (got %d)", c.MinFreeMB)
	}
	if _, _, err := net.SplitHostPort(c.HTTPAddr); err != nil {
		return fmt.Errorf("invalid --http-addr: %w", err)
	}
	if c.ClusterAdvertise != "" {
		if host, _, err := net.SplitHostPort(c.ClusterAdvertise); err != nil || IsWildcard(host) {
			return fmt.Errorf("--cluster-advertise must be a HOST:PORT that other nodes can reach (got %q)", c.ClusterAdvertise)
		}
	}
	if c.BaseURL != "" {
		if err := CheckHTTPURL(c.BaseURL); err != nil {
			return fmt.Errorf("invalid --base-url: %w", err)
		}
	}
	if c.Metrics != "" {
		if _, _, err := net.SplitHostPort(c.Metrics); err != nil {
			return fmt.Errorf("invalid --metrics-addr: %w", err)
		}
	}
	if c.TracesTo != "" {
		tc := tracing.Config{URL: c.TracesTo, SampleRatio: c.TraceSampleRatio}
		if err := tc.Check(); err != nil {
			return fmt.Errorf("invalid --traces-to or --traces-share: %w", err)
		}
	}
	if err := c.Accounts.check(c.BaseURL); err != nil {
		return err
	}
	if err := c.Assets.check(); err != nil {
		return err
	}
	if _, err := c.Backups.schedule(); err != nil {
		return err
	}
	if _, err := c.parseTrustedProxies(); err != nil {
		return err
	}
	return c.checkOrigins()
}

// transfer returns the configuration for exports and imports.
func (c *Settings) transfer() transfer.Config {
	pc := transfer.DefaultConfig()
	pc.Endpoint, pc.Region, pc.PathStyle, pc.AnyEndpoint = c.ExportEndpoint, c.ExportRegion, c.ExportPathStyle, c.ExportAnyEndpoint
	return pc
}

func (c *Settings) parseTrustedProxies() (list []netip.Prefix, err error) {
	for _, text := range c.Proxies {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			addr, addrErr := netip.ParseAddr(text)
			if addrErr != nil {
				return nil, fmt.Errorf("--trusted-proxies must contain only IP addresses or CIDR networks (got %q)", text)
			}
			p = netip.PrefixFrom(addr, addr.BitLen())
		}
		list = append(list, p.Masked())
	}
	return list, nil
}

// checkOrigins validates --allowed-origins. Each entry must have exactly the form that browsers
// send in the Origin header.
func (c *Settings) checkOrigins() error {
	for _, text := range c.Origins {
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || u.Scheme+"://"+u.Host != text || strings.ToLower(text) != text {
			return fmt.Errorf("--allowed-origins entries must have the form https://HOST or https://HOST:PORT, in lowercase and without a path (got %q)", text)
		}
	}
	return nil
}

// Config converts the settings to a server configuration, reading any files that they name. It logs
// the defaults that depend on whether the server is reachable from other machines, and warns about
// settings that have no effect.
func (c *Settings) Config(log *slog.Logger) (sc Config, err error) {
	if err := c.readKeys(); err != nil {
		return sc, err
	}
	c.logExposure(log)
	c.logIneffectiveSettings(log)
	c.logMemory(log)
	sc = DefaultConfig(c.DataDir)
	sc.Addr, sc.MetricsAddr, sc.Log = c.HTTPAddr, c.Metrics, log
	sc.Node, sc.RequirePartitions = c.node(), c.explicit["partitions"]
	c.memory.ScalePools(&sc)
	sc.API.BaseURL, sc.API.Origins, sc.API.Version = c.BaseURL, c.Origins, Version
	sc.API.LogRequests, sc.API.Portal = c.Requests, c.Portal
	sc.Exposed = c.exposedBy() != ""
	sc.Sites.Development, sc.API.LocalOnly = !sc.Exposed, !sc.Exposed
	if c.TracesTo != "" {
		sc.Traces = &tracing.Config{URL: c.TracesTo, SampleRatio: c.TraceSampleRatio, Node: cmp.Or(c.NodeID, c.HTTPAddr), Version: Version, Log: log}
	}
	sc.Accounts.SuperuserName, sc.SuperuserPassword, sc.Directory.Keys = c.SuperuserName, c.SuperuserPassword, c.secretKeys
	sc.Accounts.ResetSuperuserMFA = c.SuperuserResetMFA
	sc.Management.PurgeAfter, sc.Management.NewApplications = c.PurgeAfter, c.NewApplications
	sc.Directory.NewApplicationQuota = c.NewQuotaMB << 20
	sc.Transfer, sc.Query.SlowAfter = c.transfer(), c.SlowQuery
	sc.Changes.Retention, sc.ChangesBytes = c.ChangesKeep, uint64(c.ChangesMB)<<20
	sc.ZeroAdds = !c.ZeroResets
	if sc.API.TrustedProxies, err = c.parseTrustedProxies(); err != nil {
		return sc, err
	}
	if sc.TLS, err = c.tls(log); err != nil {
		return sc, err
	}
	if err := c.HTTPS.apply(&sc); err != nil {
		return sc, err
	}
	if err := c.Assets.apply(&sc); err != nil {
		return sc, err
	}
	if sc.Backups, err = c.Backups.schedule(); err != nil {
		return sc, err
	}
	sc.Node.Archive, sc.BackupLocation = c.Backups.archive(sc.Backups), c.Backups.To
	sc.UniqueTokens = c.Push.UniqueTokens
	if sc.Push, err = c.Push.engine(); err != nil {
		return sc, err
	}
	if sc.Functions.EmailsPerHour = c.FunctionsEmails; c.FunctionsEmails < 1 || c.FunctionsEmails > 1_000_000 {
		return sc, fmt.Errorf("--functions-emails-per-hour must be from 1 to 1000000 (got %d)", c.FunctionsEmails)
	}
	if c.FunctionsMB < 32 || c.FunctionsMB > 1<<20 {
		return sc, fmt.Errorf("--functions-mb must be from 32 to %d (got %d)", 1<<20, c.FunctionsMB)
	}
	sc.Functions.Enabled, sc.Functions.Organizations, sc.Functions.Memory = c.Functions, c.FunctionsOrgs, int64(c.FunctionsMB)<<20
	sc.Functions.AllowPrivate = c.FunctionsAllowPrivate
	if sc.Webhooks.Config, err = c.Push.webhooks(); err != nil {
		return sc, err
	}
	if sc.Webhooks.AllowLocalhost = c.WebhooksLocalhost; c.WebhooksLocalhost {
		log.Warn("webhooks of every organization can reach services on this machine; use --webhooks-allow-localhost only for development")
	}
	return sc, c.Accounts.apply(&sc)
}

func (c *Settings) node() node.Config {
	nc := node.DefaultConfig(c.DataDir)
	nc.Name, nc.Version, nc.Zone = c.NodeID, Version, c.Zone
	nc.Partitions = c.Partitions
	nc.Storage = c.storage()
	nc.MinFreeBytes = uint64(c.MinFreeMB) << 20 // #nosec G115 -- validated to be positive
	nc.Secret = []byte(c.ClusterSecret)
	nc.ClusterAddr, nc.ClusterAdvertise = c.ClusterAddr, c.clusterAdvertise()
	nc.GossipAddr, nc.GossipAdvertise = c.GossipAddr, c.GossipAdvertise
	nc.Join, nc.Expect = c.Join, c.BootstrapExpect
	nc.ReplaceAfter = c.ReplaceAfter
	if c.ClusterCert != "" {
		nc.TLS = &node.TLSFiles{Cert: c.ClusterCert, Key: c.ClusterKey, CA: c.ClusterCA}
	}
	return nc
}

// clusterAdvertise returns the cluster address to advertise, or "" to use the listener's address.
// If the node listens on a wildcard address, which other nodes cannot dial, it uses the host of the
// advertised gossip address instead.
func (c *Settings) clusterAdvertise() string {
	host, port, err := net.SplitHostPort(c.ClusterAddr)
	if c.ClusterAdvertise != "" || err != nil || !IsWildcard(host) || port == "0" {
		return c.ClusterAdvertise
	}
	// Ignore the parse error, because an invalid gossip address is reported when the node starts
	// gossip.
	host, _, _ = net.SplitHostPort(cmp.Or(c.GossipAdvertise, c.GossipAddr))
	return net.JoinHostPort(host, port)
}

// tls returns the TLS configuration of the REST API, or nil if TLS is not configured.
func (c *Settings) tls(log *slog.Logger) (*tls.Config, error) {
	if c.TLSCert == "" {
		return nil, nil
	}
	cert, err := reload.Read(log.With("part", "serve"), func() (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(c.TLSCert, c.TLSKey)
		return &pair, err
	}, c.TLSCert, c.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("load API certificate: %w", err)
	}
	get := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert.Get(), nil }
	return &tls.Config{GetCertificate: get, MinVersion: tls.VersionTLS12}, nil
}

// logIneffectiveSettings warns about each setting that the operator set but that has no effect
// because another setting that it requires is missing.
func (c *Settings) logIneffectiveSettings(log *slog.Logger) {
	for _, group := range []struct {
		requires string
		enabled  bool
		prefixes []string // key prefixes of the settings that have no effect without the required setting
	}{
		// The cluster and gossip listen addresses also have no effect without a cluster secret. Do
		// not warn about them, because the container image always sets them.
		{"cluster-secret", c.ClusterSecret != "", []string{"cluster-advertise", "gossip-advertise", "cluster-cert"}},
		{"domain", len(c.HTTPS.Domains) > 0, []string{"https-addr", "redirect-addr", "acme-"}},
		{"backup-to", c.Backups.To != "", []string{"backup-every", "backup-keep", "backup-log-"}},
		{"backup-to with an s3:// URL", strings.HasPrefix(c.Backups.To, "s3://"), []string{"backup-s3-"}},
		{"asset-s3-endpoint", c.Assets.Endpoint != "", []string{"asset-s3-"}},
		{"traces-to", c.TracesTo != "", []string{"traces-share"}},
		{"smtp-host", c.Accounts.SMTPHost != "", []string{"smtp-"}},
		{"setup-test-account", c.Accounts.TestAccount, []string{"test-account-"}},
	} {
		for _, key := range slices.Sorted(maps.Keys(c.explicit)) {
			dependent := slices.ContainsFunc(group.prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
			if c.explicit[key] && dependent && !group.enabled {
				log.Warn("setting has no effect", "part", "serve", "setting", key, "requires", group.requires)
			}
		}
	}
}

// CheckHTTPURL checks that text is an absolute HTTP URL to which paths can be appended. The error
// message does not name the setting, so the caller must add the name.
func CheckHTTPURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.ContainsAny(text, "?#") {
		return fmt.Errorf("URL must have the form http://HOST[:PORT][/PATH] or https://HOST[:PORT][/PATH] (got %q)", text)
	}
	return nil
}

package main

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/knadh/koanf/parsers/yaml"
	"github.com/knadh/koanf/providers/env/v2"
	"github.com/knadh/koanf/providers/file"
	"github.com/knadh/koanf/providers/posflag"
	"github.com/knadh/koanf/v2"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/api/management"
	"github.com/trellisdb/trellis/api/tracing"
	"github.com/trellisdb/trellis/api/transfer"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/seal"
)

// envPrefix begins the name of every environment variable that configures a
// node: --data-dir is TRELLIS_DATA_DIR.
const envPrefix = "TRELLIS_"

// serveConfig is everything serve can be told. A flag beats the environment,
// the environment beats the file.
type serveConfig struct {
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
	ShutdownDelay    time.Duration `koanf:"shutdown-delay"`
	PurgeAfter       time.Duration `koanf:"purge-after"`
	NewApplications  string        `koanf:"new-applications"`
	ZeroResets       bool          `koanf:"counters-zero-resets"`
	ClusterCert      string        `koanf:"cluster-cert"`
	ClusterKey       string        `koanf:"cluster-key"`
	ClusterCA        string        `koanf:"cluster-ca"`
	TLSCert          string        `koanf:"tls-cert"`
	TLSKey           string        `koanf:"tls-key"`

	Partitions int      `koanf:"partitions"`
	BaseURL    string   `koanf:"base-url"`
	Origins    []string `koanf:"allowed-origins"`
	PprofAddr  string   `koanf:"pprof-addr"`
	Metrics    string   `koanf:"metrics-addr"`
	Proxies    []string `koanf:"trusted-proxies"`
	CacheMB    int      `koanf:"cache-mb"`

	ChangesKeep time.Duration `koanf:"changes-keep"`
	ChangesMB   int           `koanf:"changes-mb"`

	SlowQuery time.Duration `koanf:"slow-query"`
	LogLevel  string        `koanf:"log-level"`
	LogFormat string        `koanf:"log-format"`
	Requests  bool          `koanf:"log-requests"`
	Portal    bool          `koanf:"portal"`
	TracesTo  string        `koanf:"traces-to"`
	Traced    float64       `koanf:"traces-share"`

	// Secrets come from the environment or the file: command lines are public.
	SuperuserName     string `koanf:"superuser-name"`
	SuperuserPassword string `koanf:"superuser-password"`
	ClusterSecret     string `koanf:"cluster-secret"`

	ExportEndpoint    string `koanf:"export-endpoint"`
	ExportRegion      string `koanf:"export-region"`
	ExportPathStyle   bool   `koanf:"export-path-style"`
	ExportAnyEndpoint bool   `koanf:"export-any-endpoint"`

	Accounts      accountsConfig `koanf:",squash"`
	Assets        assetsConfig   `koanf:",squash"`
	Push          pushConfig     `koanf:",squash"`
	Backups       backupsConfig  `koanf:",squash"`
	SecretKeyFile string         `koanf:"secret-key-file"`
	secretKeys    [][]byte       // what encrypts stored secrets, the newest first

	explicit          map[string]bool // keys for which the operator has given a non-empty value
	firstRegistration bool            // public registration is open until the first organization exists
}

// defaultSuperuser is the name of the superuser if none is configured.
const defaultSuperuser = "superuser"

// defaultHTTPAddr is the address of the REST API if none is configured.
const defaultHTTPAddr = "127.0.0.1:8080"

// secretKeys have no flag.
var secretKeys = []string{"superuser-name", "superuser-password", "cluster-secret", "asset-s3-access-key", "asset-s3-secret-key", "backup-s3-access-key", "backup-s3-secret-key"}

func addServeFlags(fs *pflag.FlagSet) {
	fs.String("config", "", "configuration file (YAML, keys named like the flags)")
	fs.String("data-dir", "trellis-data", "directory of the node's data")
	fs.String("http-addr", defaultHTTPAddr, "address of the REST API")
	fs.String("node-id", "", "name of this node, kept in the data directory (default: random)")
	fs.String("cluster-addr", "127.0.0.1:8081", "address between nodes")
	fs.String("gossip-addr", "127.0.0.1:8082", "address of gossip")
	fs.StringSlice("join", nil, "gossip addresses of other nodes")
	fs.Int("bootstrap-expect", 1, "nodes that form a new cluster together")
	fs.String("cluster-advertise", "", "address at which other nodes reach --cluster-addr (default: that address; for a wildcard, the advertised gossip host)")
	fs.String("gossip-advertise", "", "address at which other nodes reach --gossip-addr (default: that)")
	fs.String("zone", "", "where this node stands; replicas are spread over zones")
	fs.Duration("replace-after", 5*time.Minute, "how long a node may be gone before its replicas are made anew elsewhere")
	fs.Duration("shutdown-delay", 5*time.Second, "time for which a clustered node fails /status but keeps serving after SIGTERM, so that load balancers can react")
	fs.Duration("purge-after", 30*24*time.Hour, "how long the data of a deleted application or organization is kept")
	fs.String("new-applications", management.AccessOpen, "access that applications begin with: open (users may do everything, as in Usergrid) or owner (they see only what is theirs); on an exposed server the default is owner")
	fs.Bool("counters-zero-resets", true, "an event with 0 resets the counter; false: it adds nothing")
	fs.String("cluster-cert", "", "certificate (PEM file) for connections between nodes; with --cluster-key and --cluster-ca")
	fs.String("cluster-key", "", "its key")
	fs.String("cluster-ca", "", "authority that has signed the certificates of all nodes")
	fs.String("tls-cert", "", "certificate chain (PEM file) of the REST API; with --tls-key")
	fs.String("tls-key", "", "its key")
	fs.Int("partitions", 8, "application partitions; must match if the cluster already exists")
	fs.String("base-url", "", "public URL of the API in answers (default: from the request)")
	fs.StringSlice("allowed-origins", nil, "origins (https://HOST) whose pages may use a password that the browser remembers, besides the server's own")
	fs.String("secret-key-file", "", "file of the keys that encrypt stored secrets, one a line, the newest first (default: the cluster secret)")
	fs.String("export-endpoint", "", "URL of the S3-compatible store that exports are written to and imports read from, in buckets and by keys that requests name")
	fs.String("export-region", "", "region of that store (default: asked of it)")
	fs.Bool("export-path-style", false, "the buckets of that store are in the path of URLs, not in names of hosts")
	fs.Bool("export-any-endpoint", false, "requests may name any other store: who administers an application then lets this node connect to any address")
	fs.StringSlice("trusted-proxies", nil, "addresses or networks (CIDR) of proxies whose X-Forwarded-For, -Proto and -Host, or else Forwarded, are believed")
	fs.String("pprof-addr", "", "loopback address of the profiler (default: off)")
	fs.String("metrics-addr", "", "address of /metrics and the details of /status for everybody who reaches it, such as 127.0.0.1:8083 (default: the superuser gets them from the API)")
	fs.Int("cache-mb", 128, "block cache in MiB, besides 144 for memtables")
	fs.Duration("changes-keep", 24*time.Hour, "how long changes are kept for clients that follow a query and are away")
	fs.Int("changes-mb", 1024, "disk space in MiB that they may take of an application, about")
	fs.Duration("slow-query", time.Second, "queries that work longer are logged, with their plan and without values; 0: none")
	fs.String("log-level", "info", "debug, info, warn or error")
	fs.String("log-format", "text", "text or json")
	fs.Bool("portal", true, "serve the portal at /portal/; false: the API alone")
	fs.Bool("log-requests", false, "log each request with its id, path, caller, status and time, without its query")
	fs.String("traces-to", "", "URL of an OpenTelemetry collector (OTLP over HTTP), such as http://127.0.0.1:4318 (default: requests are not traced)")
	fs.Float64("traces-share", 1, "share of requests that are traced, 0 to 1; those that belong to a trace of their client's always follow it")
	addAssetFlags(fs)
	addBackupFlags(fs)
}

// serveKeys returns the keys of all settings of serve, and the keys whose values are lists.
func serveKeys() (known, lists []string) {
	known, lists = accountsConfig{}.keys()
	pushKeys, pushLists := pushConfig{}.keys()
	known = slices.Concat(known, pushKeys, secretKeys)
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	addServeFlags(fs)
	fs.VisitAll(func(f *pflag.Flag) { known = append(known, f.Name) })
	return known, slices.Concat(lists, pushLists, []string{"join", "trusted-proxies", "allowed-origins"})
}

// loadConfig merges file, environment and flags, and checks the result.
func loadConfig(fs *pflag.FlagSet) (serveConfig, error) {
	cfg := serveConfig{Accounts: defaultAccounts(), Push: defaultPush()}
	k := koanf.New("\x00") // keys are flat
	path, err := fs.GetString("config")
	if err != nil {
		return cfg, err
	}
	if path == "" {
		path = os.Getenv(envPrefix + "CONFIG")
	}
	known, lists := serveKeys()
	if err := checkVariables(os.Environ(), known); err != nil {
		return cfg, err
	}
	set := places{}
	if path != "" {
		if set, err = readPlaces(path, known); err != nil {
			return cfg, err
		}
		if err := k.Load(file.Provider(path), yaml.Parser()); err != nil {
			return cfg, fmt.Errorf("configuration file %s: %w", path, err)
		}
	}
	environment := env.Provider("\x00", env.Opt{Prefix: envPrefix, TransformFunc: func(name, value string) (string, any) {
		key := keyOf(name)
		if !slices.Contains(known, key) || ofService(name, value) {
			return "", nil
		}
		set[key] = name
		if slices.Contains(lists, key) {
			return key, strings.FieldsFunc(value, func(r rune) bool { return r == ',' })
		}
		return key, value
	}})
	if err := k.Load(environment, nil); err != nil {
		return cfg, fmt.Errorf("environment: %w", err)
	}
	if err := k.Load(posflag.Provider(fs, "\x00", k), nil); err != nil {
		return cfg, fmt.Errorf("flags: %w", err)
	}
	cfg.explicit = map[string]bool{}
	for _, key := range known {
		// Deployment templates often leave a variable or key empty, which must not disable a safe default.
		value := k.Get(key)
		cfg.explicit[key] = (set[key] != "" || fs.Changed(key)) && value != nil && value != ""
	}
	fs.Visit(func(f *pflag.Flag) { delete(set, f.Name) }) // who gave a flag sees it
	if err := k.Unmarshal("", &cfg); err != nil {
		return cfg, set.explain(fmt.Errorf("configuration: %w", err))
	}
	if cfg.SuperuserName == "" {
		cfg.SuperuserName = defaultSuperuser
	}
	cfg.applyExposedDefaults()
	if err := cfg.readKeys(); err != nil {
		return cfg, set.explain(err)
	}
	return cfg, set.explain(cfg.check())
}

// readKeys finds the keys that encrypt stored secrets. The cluster secret stays one of
// them, so that a file of keys can be introduced later.
func (c *serveConfig) readKeys() error {
	if c.SecretKeyFile != "" {
		text, err := os.ReadFile(c.SecretKeyFile)
		if err != nil {
			return fmt.Errorf("--secret-key-file: %w", err)
		}
		if c.secretKeys, err = seal.Parse(string(text)); err != nil {
			return fmt.Errorf("--secret-key-file %s: %w", c.SecretKeyFile, err)
		}
	}
	if c.ClusterSecret != "" {
		c.secretKeys = append(c.secretKeys, []byte(c.ClusterSecret))
	}
	return nil
}

func (c *serveConfig) check() error {
	switch {
	case c.DataDir == "":
		return fmt.Errorf("--data-dir is empty")
	case c.BootstrapExpect < 1 || c.BootstrapExpect > 5:
		return fmt.Errorf("--bootstrap-expect is %d, want 1 to 5", c.BootstrapExpect)
	case (len(c.Join) > 0 || c.BootstrapExpect > 1) && c.ClusterSecret == "":
		return fmt.Errorf("nodes authenticate each other: set TRELLIS_CLUSTER_SECRET, the same on all of them")
	case c.ClusterSecret != "" && len(c.ClusterSecret) < seal.MinKey:
		return fmt.Errorf("TRELLIS_CLUSTER_SECRET has %d characters, want %d at least: openssl rand -base64 32 makes a good one", len(c.ClusterSecret), seal.MinKey)
	case c.SuperuserPassword != "" && strings.TrimSpace(c.SuperuserPassword) == "":
		return fmt.Errorf("TRELLIS_SUPERUSER_PASSWORD must not consist only of whitespace")
	case c.NodeID != "" && !entity.ValidNodeName(c.NodeID):
		return fmt.Errorf("--node-id is %q, want 1 to %d letters, digits, dots, dashes and underscores", c.NodeID, entity.MaxNodeName)
	case c.ReplaceAfter < 10*time.Second:
		return fmt.Errorf("--replace-after is %s, want 10 seconds at least", c.ReplaceAfter)
	case c.ShutdownDelay < 0 || c.ShutdownDelay > 10*time.Minute:
		return fmt.Errorf("--shutdown-delay must be between 0s and 10m (got %s)", c.ShutdownDelay)
	case c.ChangesKeep < time.Minute:
		return fmt.Errorf("--changes-keep is %s, want a minute at least", c.ChangesKeep)
	case c.ChangesMB < 1 || c.ChangesMB > 1<<20:
		return fmt.Errorf("--changes-mb is %d, want 1 to 1048576", c.ChangesMB)
	case c.SlowQuery < 0:
		return fmt.Errorf("--slow-query is %s, want 0 or more", c.SlowQuery)
	case c.PurgeAfter < 0:
		return fmt.Errorf("--purge-after is %s, want 0 or more", c.PurgeAfter)
	case c.NewApplications != management.AccessOpen && c.NewApplications != management.AccessOwner:
		return fmt.Errorf("--new-applications is %q, want open or owner", c.NewApplications)
	case (c.ClusterCert == "") != (c.ClusterKey == "") || (c.ClusterCert == "") != (c.ClusterCA == ""):
		return fmt.Errorf("--cluster-cert, --cluster-key and --cluster-ca belong together")
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return fmt.Errorf("--tls-cert and --tls-key belong together")
	case c.Partitions < 1 || c.Partitions > 1024:
		return fmt.Errorf("--partitions is %d, want 1 to 1024", c.Partitions)
	case c.CacheMB < 8 || c.CacheMB > 1<<20:
		return fmt.Errorf("--cache-mb is %d, want 8 to 1048576", c.CacheMB)
	case c.LogFormat != "text" && c.LogFormat != "json":
		return fmt.Errorf("--log-format is %q, want text or json", c.LogFormat)
	}
	if _, _, err := net.SplitHostPort(c.HTTPAddr); err != nil {
		return fmt.Errorf("--http-addr: %w", err)
	}
	if c.ClusterAdvertise != "" {
		if host, _, err := net.SplitHostPort(c.ClusterAdvertise); err != nil || isWildcard(host) {
			return fmt.Errorf("--cluster-advertise must be a HOST:PORT that other nodes can reach (got %q)", c.ClusterAdvertise)
		}
	}
	if c.BaseURL != "" {
		if err := checkHTTPURL(c.BaseURL); err != nil {
			return fmt.Errorf("--base-url %w", err)
		}
	}
	if c.Metrics != "" {
		if _, _, err := net.SplitHostPort(c.Metrics); err != nil {
			return fmt.Errorf("--metrics-addr: %w", err)
		}
	}
	if c.PprofAddr != "" {
		if _, _, err := net.SplitHostPort(c.PprofAddr); err != nil {
			return fmt.Errorf("--pprof-addr: %w", err)
		}
		if !isLoopback(c.PprofAddr) {
			return fmt.Errorf("--pprof-addr is %s, want a loopback address", c.PprofAddr)
		}
	}
	if c.TracesTo != "" {
		tc := tracing.Config{URL: c.TracesTo, Share: c.Traced}
		if err := tc.Check(); err != nil {
			return fmt.Errorf("--traces-to and --traces-share: %w", err)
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
	if _, err := c.proxies(); err != nil {
		return err
	}
	if err := c.origins(); err != nil {
		return err
	}
	_, err := c.level()
	return err
}

// transfer is the configuration of exports and imports.
func (c *serveConfig) transfer() transfer.Config {
	pc := transfer.DefaultConfig()
	pc.Endpoint, pc.Region, pc.PathStyle, pc.AnyEndpoint = c.ExportEndpoint, c.ExportRegion, c.ExportPathStyle, c.ExportAnyEndpoint
	return pc
}

// proxies reads --trusted-proxies.
func (c *serveConfig) proxies() (list []netip.Prefix, err error) {
	for _, text := range c.Proxies {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			addr, notOne := netip.ParseAddr(text)
			if notOne != nil {
				return nil, fmt.Errorf("--trusted-proxies: %q is no address and no network", text)
			}
			p = netip.PrefixFrom(addr, addr.BitLen())
		}
		list = append(list, p.Masked())
	}
	return list, nil
}

// origins checks --allowed-origins: they are compared with what browsers send.
func (c *serveConfig) origins() error {
	for _, text := range c.Origins {
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || u.Scheme+"://"+u.Host != text || strings.ToLower(text) != text {
			return fmt.Errorf("--allowed-origins: %q is no origin: want https://HOST or https://HOST:PORT, in lower case, without a path", text)
		}
	}
	return nil
}

func (c *serveConfig) level() (slog.Level, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.LogLevel)); err != nil {
		return 0, fmt.Errorf("--log-level is %q, want debug, info, warn or error", c.LogLevel)
	}
	return level, nil
}

func (c *serveConfig) logger(w *os.File) *slog.Logger {
	level, err := c.level()
	if err != nil {
		level = slog.LevelInfo // check has refused this already
	}
	options := &slog.HandlerOptions{Level: level}
	if c.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

package serve

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"time"

	"github.com/knadh/koanf/parsers/yaml"
	"github.com/knadh/koanf/providers/env/v2"
	"github.com/knadh/koanf/providers/file"
	"github.com/knadh/koanf/providers/posflag"
	"github.com/knadh/koanf/v2"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/setting"
)

// EnvPrefix is the prefix of all environment variables that configure a node. For example,
// TRELLIS_DATA_DIR corresponds to --data-dir.
const EnvPrefix = "TRELLIS_"

// processConfig holds the settings that apply to the process rather than to the server that it
// runs.
type processConfig struct {
	File          string        `key:"config" help:"path of a YAML configuration file whose keys are the flag names"`
	ShutdownDelay time.Duration `key:"shutdown-delay" default:"5s" range:"0s,10m" help:"time for which a clustered node fails /status but keeps serving after SIGTERM, so that load balancers can react"`
	PprofAddr     string        `key:"pprof-addr" help:"loopback listen address of the pprof profiler (default: disabled)"`
	LogLevel      string        `key:"log-level" default:"info" help:"minimum log level: debug, info, warn or error"`
	LogFormat     string        `key:"log-format" default:"text" choices:"text,json" help:"log format: text or json"`
}

// Config is the configuration of the serve command.
type Config struct {
	processConfig
	*server.Config                // parsed and validated server settings
	values         map[string]any // explicitly configured server settings, by key
}

// loadConfig merges the configuration file, the environment and the flags, in increasing order of
// precedence, and validates the result.
func loadConfig(fs *pflag.FlagSet) (Config, error) {
	return LoadSelectedConfig(fs, func(string) bool { return true })
}

// LoadSelectedConfig merges and validates the settings as the serve command does, but uses the
// default for each server setting whose key is not selected. fs must have the flag "config".
func LoadSelectedConfig(fs *pflag.FlagSet, selected func(key string) bool) (Config, error) {
	var cfg Config
	k := koanf.New("\x00") // Setting keys are flat, so use a path delimiter that never occurs in a key.
	path, err := fs.GetString("config")
	if err != nil {
		return cfg, err
	}
	if path == "" {
		path = os.Getenv(EnvPrefix + "CONFIG")
	}
	known := Settings.Keys()
	if err := CheckVariables(os.Environ(), known); err != nil {
		return cfg, err
	}
	origins := settingOrigins{}
	if path != "" {
		if origins, err = readSettingOrigins(path, known); err != nil {
			return cfg, err
		}
		if err := k.Load(file.Provider(path), yaml.Parser()); err != nil {
			return cfg, fmt.Errorf("load configuration file %s: %w", path, err)
		}
	}
	environment := env.Provider("\x00", env.Opt{Prefix: EnvPrefix, TransformFunc: func(name, value string) (string, any) {
		key := KeyOf(name)
		if !slices.Contains(known, key) || isServiceVariable(name, value) {
			return "", nil
		}
		origins[key] = name
		return key, value
	}})
	if err := k.Load(environment, nil); err != nil {
		return cfg, fmt.Errorf("load environment variables: %w", err)
	}
	// Load only the flags that are set on the command line. Passing nil as the last argument of
	// posflag.Provider makes it skip flags that are not set.
	if err := k.Load(posflag.Provider(fs, "\x00", nil), nil); err != nil {
		return cfg, fmt.Errorf("load flags: %w", err)
	}
	// Discard the recorded origin of each setting that a flag overrides, so that an error message
	// does not blame the configuration file or the environment for the flag's value.
	fs.Visit(func(f *pflag.Flag) { delete(origins, f.Name) })
	cfg.values = k.Raw()
	process := setting.Of(&cfg.processConfig)
	if err := process.Apply(cfg.values); err != nil {
		return cfg, origins.annotate(err)
	}
	maps.DeleteFunc(cfg.values, func(key string, _ any) bool { return process.Lookup(key) != nil || !selected(key) })
	if cfg.Config, err = server.ParseSettings(cfg.values); err != nil {
		return cfg, origins.annotate(err)
	}
	return cfg, origins.annotate(cfg.validate())
}

func (c *processConfig) validate() error {
	if err := setting.Of(c).Check(); err != nil {
		return err
	}
	if c.PprofAddr != "" {
		if _, _, err := net.SplitHostPort(c.PprofAddr); err != nil {
			return fmt.Errorf("invalid --pprof-addr: %w", err)
		}
		if !server.IsLoopback(c.PprofAddr) {
			return fmt.Errorf("--pprof-addr must be a loopback address (got %s)", c.PprofAddr)
		}
	}
	_, err := c.level()
	return err
}

func (c *processConfig) level() (slog.Level, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.LogLevel)); err != nil {
		return 0, fmt.Errorf("--log-level must be debug, info, warn or error (got %q)", c.LogLevel)
	}
	return level, nil
}

func (c *processConfig) logger(w io.Writer) *slog.Logger {
	level, err := c.level()
	if err != nil {
		level = slog.LevelInfo // unreachable, because validate rejects an invalid level
	}
	options := &slog.HandlerOptions{Level: level}
	if c.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

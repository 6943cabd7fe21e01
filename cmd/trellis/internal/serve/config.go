package serve

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"time"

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
	cfg.values = map[string]any{}
	if path != "" {
		if cfg.values, origins, err = readConfigFile(path, known); err != nil {
			return cfg, err
		}
	}
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		key := KeyOf(name)
		if strings.HasPrefix(name, EnvPrefix) && slices.Contains(known, key) && !isServiceVariable(name, value) {
			cfg.values[key] = value
			origins[key] = name
		}
	}
	fs.Visit(func(f *pflag.Flag) {
		cfg.values[f.Name] = f.Value.String()
		if list, isList := f.Value.(pflag.SliceValue); isList {
			cfg.values[f.Name] = list.GetSlice()
		}
		delete(origins, f.Name) // An error must not blame the file or the environment.
	})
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

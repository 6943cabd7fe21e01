package main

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

	"github.com/knadh/koanf/parsers/yaml"
	"github.com/knadh/koanf/providers/env/v2"
	"github.com/knadh/koanf/providers/file"
	"github.com/knadh/koanf/providers/posflag"
	"github.com/knadh/koanf/v2"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/api/server"
)

// envPrefix is the prefix of all environment variables that configure a node. For example,
// TRELLIS_DATA_DIR corresponds to --data-dir.
const envPrefix = "TRELLIS_"

// processConfig holds the settings that apply to the process rather than to the server that it
// runs.
type processConfig struct {
	ShutdownDelay time.Duration `koanf:"shutdown-delay"`
	PprofAddr     string        `koanf:"pprof-addr"`
	LogLevel      string        `koanf:"log-level"`
	LogFormat     string        `koanf:"log-format"`
}

var (
	defaultProcess = processConfig{ShutdownDelay: 5 * time.Second, LogLevel: "info", LogFormat: "text"}
	// processKeys lists the setting keys that are not passed to the server.
	processKeys = []string{"config", "shutdown-delay", "pprof-addr", "log-level", "log-format"}
)

// serveConfig is the configuration of the serve command.
type serveConfig struct {
	processConfig
	*server.Settings                // parsed and validated server settings
	values           map[string]any // explicitly configured server settings, by key
}

// serveKeys returns the keys of all settings of the serve command, and the subset of keys whose
// values are lists.
func serveKeys() (known, lists []string) {
	known, lists = server.SettingKeys()
	return append(known, processKeys...), lists
}

// loadConfig merges the configuration file, the environment and the flags, in increasing order of
// precedence, and validates the result.
func loadConfig(fs *pflag.FlagSet) (serveConfig, error) {
	return loadSelectedConfig(fs, func(string) bool { return true })
}

// loadSelectedConfig is like [loadConfig], but uses the default for each server setting whose key
// is not selected.
func loadSelectedConfig(fs *pflag.FlagSet, selected func(key string) bool) (serveConfig, error) {
	cfg := serveConfig{processConfig: defaultProcess}
	k := koanf.New("\x00") // Setting keys are flat, so use a path delimiter that never occurs in a key.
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
	origins := settingOrigins{}
	if path != "" {
		if origins, err = readSettingOrigins(path, known); err != nil {
			return cfg, err
		}
		if err := k.Load(file.Provider(path), yaml.Parser()); err != nil {
			return cfg, fmt.Errorf("load configuration file %s: %w", path, err)
		}
	}
	environment := env.Provider("\x00", env.Opt{Prefix: envPrefix, TransformFunc: func(name, value string) (string, any) {
		key := keyOf(name)
		if !slices.Contains(known, key) || isServiceVariable(name, value) {
			return "", nil
		}
		origins[key] = name
		if slices.Contains(lists, key) {
			return key, strings.FieldsFunc(value, func(r rune) bool { return r == ',' })
		}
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
	if err := k.Unmarshal("", &cfg.processConfig); err != nil {
		return cfg, origins.annotate(fmt.Errorf("decode configuration: %w", err))
	}
	cfg.values = k.Raw()
	maps.DeleteFunc(cfg.values, func(key string, _ any) bool { return slices.Contains(processKeys, key) || !selected(key) })
	if cfg.Settings, err = server.ParseSettings(cfg.values); err != nil {
		return cfg, origins.annotate(err)
	}
	return cfg, origins.annotate(cfg.validate())
}

func (c *processConfig) validate() error {
	switch {
	case c.ShutdownDelay < 0 || c.ShutdownDelay > 10*time.Minute:
		return fmt.Errorf("--shutdown-delay must be between 0s and 10m (got %s)", c.ShutdownDelay)
	case c.LogFormat != "text" && c.LogFormat != "json":
		return fmt.Errorf("--log-format must be text or json (got %q)", c.LogFormat)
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

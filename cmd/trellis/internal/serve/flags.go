package serve

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/setting"
)

var (
	// Defaults holds the default settings of a server.
	Defaults = server.DefaultConfig("")
	// Settings describes all settings of the serve command.
	Settings = setting.Of(new(processConfig), new(server.Config))
)

// addServeFlags defines the flags of the serve command.
func addServeFlags(fs *pflag.FlagSet) {
	for _, s := range Settings {
		if !s.HasFlag {
			continue
		}
		switch value := s.Default.(type) {
		case string:
			fs.String(s.Key, value, s.Help)
		case bool:
			fs.Bool(s.Key, value, s.Help)
		case int64:
			fs.Int64(s.Key, value, s.Help)
		case float64:
			fs.Float64(s.Key, value, s.Help)
		case time.Duration:
			fs.Duration(s.Key, value, s.Help)
		case []string:
			fs.StringSlice(s.Key, value, s.Help)
			fs.Lookup(s.Key).NoOptDefVal = s.Bare
		}
	}
}

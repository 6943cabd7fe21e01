package client

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

// RequireSubcommand returns the error for a command group that was run without a valid subcommand.
func RequireSubcommand(c *cobra.Command, args []string) error {
	var names []string
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	problem := "missing command"
	if len(args) > 0 {
		problem = fmt.Sprintf("unknown command %q", args[0])
	}
	return fmt.Errorf("%s for %q; must be one of: %s", problem, c.CommandPath(), strings.Join(names, ", "))
}

// CheckInput rejects unknown TRELLIS_ variables, empty arguments and empty flag values. An empty
// value usually results from an unset shell variable, and would otherwise silently select a
// default.
func CheckInput(c *cobra.Command, args []string) error {
	// Skip the serve command, which validates its own input, and the commands that read no
	// settings.
	exempt := []string{"serve", "version", "help", cobra.ShellCompRequestCmd}
	isGroup := c.HasSubCommands() && c.Name() != "backup" // "trellis backup" is also a command.
	isCompletion := c.HasParent() && c.Parent().Name() == "completion"
	if isGroup || isCompletion || slices.Contains(exempt, c.Name()) {
		return nil
	}
	errs := []error{serve.CheckVariables(os.Environ(), serve.Settings.Keys())}
	if slices.Contains(args, "") {
		errs = append(errs, errors.New("arguments must not be empty"))
	}
	c.Flags().Visit(func(f *pflag.Flag) {
		if f.Value.String() == "" {
			errs = append(errs, fmt.Errorf("--%s must not be empty", f.Name))
		}
	})
	return errors.Join(errs...)
}

// ErrReported indicates that a command has already printed its errors. The process exits with
// status 1 without printing another message.
var ErrReported = errors.New("error already reported")

// ParseDuration is like [time.ParseDuration], but also accepts a number of days, such as 30d.
func ParseDuration(s string) (time.Duration, error) {
	days, ok := strings.CutSuffix(s, "d")
	if !ok {
		return time.ParseDuration(s)
	}
	n, err := strconv.ParseUint(days, 10, 16)
	return time.Duration(n) * 24 * time.Hour, err
}

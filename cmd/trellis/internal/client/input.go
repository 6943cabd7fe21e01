package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// rejectUnknownInput makes every command fail on input that it would otherwise ignore. By default,
// cobra prints help and succeeds for an unknown subcommand or help topic.
func rejectUnknownInput(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		switch {
		case c.Name() == "help":
			c.Args = func(_ *cobra.Command, topic []string) error {
				if _, rest, err := root.Find(topic); err != nil || len(rest) > 0 {
					return fmt.Errorf("unknown help topic %q", strings.Join(topic, " "))
				}
				return nil
			}
		case !c.Runnable():
			c.Args, c.RunE = cobra.ArbitraryArgs, requireSubcommand
		}
	}
	root.RunE = func(c *cobra.Command, args []string) error {
		switch {
		case len(args) > 0:
			return requireSubcommand(c, args)
		case c.Flags().Changed("version"):
			_, err := fmt.Fprintln(c.OutOrStdout(), "trellis", fullVersion())
			return err
		}
		return c.Help()
	}
	root.PersistentPreRunE = checkInput
}

// requireSubcommand returns the error for a command group that was run without a valid subcommand.
func requireSubcommand(c *cobra.Command, args []string) error {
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

// checkInput rejects unknown TRELLIS_ variables, empty arguments and empty flag values. An empty
// value usually results from an unset shell variable, and would otherwise silently select a
// default.
func checkInput(c *cobra.Command, args []string) error {
	// Skip the serve command, which validates its own input, and the commands that read no
	// settings.
	exempt := []string{"serve", "version", "help", cobra.ShellCompRequestCmd}
	isGroup := c.HasSubCommands() && c.Name() != "backup" // "trellis backup" is also a command.
	if isGroup || slices.Contains(exempt, c.Name()) || c.HasParent() && c.Parent().Name() == "completion" {
		return nil
	}
	errs := []error{checkVariables(os.Environ(), serveSettings.Keys())}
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

// nodeSettings looks up the given settings in the environment and in the TRELLIS_CONFIG file, as
// the serve command does. Commands that run in a node's container use the values to locate the
// node.
func nodeSettings(keys ...string) (map[string]string, error) {
	var file map[string]yaml.Node
	if path := os.Getenv(variableOf("config")); path != "" {
		text, err := os.ReadFile(path)
		if err == nil {
			err = yaml.Unmarshal(text, &file)
		}
		if err != nil {
			return nil, fmt.Errorf("load file named by TRELLIS_CONFIG: %w", err)
		}
	}
	values := map[string]string{}
	for _, key := range keys {
		values[key] = os.Getenv(variableOf(key))
		if node, ok := file[key]; ok && values[key] == "" && node.ShortTag() != "!!null" {
			values[key] = node.Value
			if list := []string{}; node.Decode(&list) == nil {
				values[key] = strings.Join(list, ",")
			}
		}
	}
	return values, nil
}

// defaultToNodeSettings returns a PreRunE function that sets each named flag to the node's setting
// of the same name, unless the flag was given on the command line.
func defaultToNodeSettings(flags ...string) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, _ []string) error {
		values, err := nodeSettings(flags...)
		for name, value := range values {
			if value != "" && !c.Flags().Changed(name) {
				err = errors.Join(err, c.Flags().Set(name, value))
			}
		}
		return err
	}
}

// isTerminal reports whether w is a character device other than the null device.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(info, null)
}

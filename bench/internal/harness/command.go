// Package harness provides the code that all bench commands share. It starts and checks the servers
// under test, creates their applications and users, and runs each command's [Job] against them.
package harness

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Command describes a subcommand, including the servers that it needs and the work that it performs
// against them.
type Command struct {
	Name    string
	Short   string      // one-line description in the help output
	Cluster TestCluster // default configuration, which the flags can change
	NewJob  func(*TestCluster) Job
}

// Job is the part of a subcommand that runs against the servers under test.
type Job interface {
	// Flags registers the job's flags.
	Flags(f *pflag.FlagSet)
	// Prepare validates the flags and performs any setup needed before the servers start.
	Prepare(ctx context.Context) error
	// Run performs the job after the servers have started.
	Run(ctx context.Context) error
}

// NewCommands returns a Cobra command for each description.
func NewCommands(descriptions []Command) []*cobra.Command {
	var commands []*cobra.Command
	for _, c := range descriptions {
		commands = append(commands, c.cobra())
	}
	return commands
}

// cobra returns a Cobra command that prepares the job, starts the servers, runs the job and stops
// the servers.
func (c Command) cobra() *cobra.Command {
	b := &c.Cluster
	j := c.NewJob(b)
	cmd := &cobra.Command{Use: c.Name, Short: c.Short, Args: cobra.NoArgs}
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		ctx := cmd.Context()
		b.Out = cmd.OutOrStdout()
		if err := b.CreateScratchDir(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, b.Close(err != nil)) }()
		if err := j.Prepare(ctx); err != nil {
			return err
		}
		if err := b.Open(ctx); err != nil {
			return err
		}
		return j.Run(ctx)
	}
	b.flags(cmd.Flags())
	j.Flags(cmd.Flags())
	return cmd
}

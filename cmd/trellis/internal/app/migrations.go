package app

import (
	"context"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func newMigrations() *cobra.Command {
	cmd := &cobra.Command{
		Use: "migrations", Short: "Inspect the data migrations of an application",
		Long: `A data migration changes each entity of a collection once. It is part of a
deployment: "trellis diff" tests it, "trellis deploy" runs it, and
"trellis deploy --cancel" stops it.`,
	}
	list := &cobra.Command{Use: "list", Short: "List the migrations and their states", Args: cobra.NoArgs}
	cmd.AddCommand(newFunctionsCommand(list, func(c *functionsClient, _ []string) error { return c.printMigrations(list) }))
	return cmd
}

// migrationStatus is the server's description of a migration.
type migrationStatus struct {
	Name, Collection, State, Error string
	Processed, Changed             uint64
}

func (c *functionsClient) listMigrations(ctx context.Context) (list []migrationStatus, err error) {
	err = c.Do(ctx, http.MethodGet, c.functionsPath("/migrations"), &list)
	return list, err
}

func (c *functionsClient) printMigrations(cmd *cobra.Command) error {
	list, err := c.listMigrations(cmd.Context())
	if err != nil {
		return err
	}
	client.PrintTable(cmd.OutOrStdout(), func(add func(...any)) {
		add("NAME", "COLLECTION", "STATE", "PROCESSED", "CHANGED")
		for _, m := range list {
			add(client.EscapeLine(m.Name), client.EscapeLine(m.Collection), client.EscapeLine(m.State), m.Processed, m.Changed)
		}
	})
	for _, m := range list {
		if m.Error != "" {
			fmt.Fprintln(cmd.OutOrStdout(), client.EscapeLine(m.Name+": "+m.Error))
		}
	}
	return nil
}

package app

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/bundle"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

const (
	// migrationOutage is the time for which a command that follows migrations retries its requests.
	migrationOutage = time.Minute
	// shownMigrationViolations is the number of invalid entities that a dry run prints per collection.
	shownMigrationViolations = 5
)

func newMigrations() *cobra.Command {
	cmd := &cobra.Command{
		Use: "migrations", Short: "Inspect and control the data migrations of an application",
		Long: "A data migration is a function that processes each entity of a collection once.\nMigrations start when they are deployed.",
	}
	add := func(use, short string, args cobra.PositionalArgs, run func(*functionsClient, *cobra.Command, []string) error) {
		sub := &cobra.Command{Use: use, Short: short, Args: args}
		cmd.AddCommand(newFunctionsCommand(sub, func(c *functionsClient, args []string) error { return run(c, sub, args) }))
	}
	add("list", "List the migrations and their progress", cobra.NoArgs, (*functionsClient).printMigrations)
	add("dry-run [DIR]", "Test the deployed migrations, or those in DIR, without writing", cobra.MaximumNArgs(1), (*functionsClient).printDryRun)
	add("wait", "Show the progress until all migrations have finished", cobra.NoArgs, func(c *functionsClient, cmd *cobra.Command, _ []string) error {
		return c.followMigrations(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr(), nil)
	})
	add("retry NAME", "Resume a failed or canceled migration where it stopped", cobra.ExactArgs(1), (*functionsClient).controlMigration)
	add("cancel NAME", "Stop a migration, and keep the changes that it has made", cobra.ExactArgs(1), (*functionsClient).controlMigration)
	add("rerun NAME", "Run a migration again on all entities, including those already migrated", cobra.ExactArgs(1), (*functionsClient).controlMigration)
	return cmd
}

// migrationStatus is the progress of one migration.
type migrationStatus struct {
	Name, Collection, State, Error, Entity string
	Processed, Changed, Total              uint64
}

// err returns an error if the migration has stopped, and therefore blocks later migrations.
// flags selects the application in a suggested command.
func (m *migrationStatus) err(flags string) error {
	switch {
	case m.State == "canceled":
		return fmt.Errorf(`migration %s is canceled; run "trellis migrations retry %[1]s%s", or remove it from the functions`, m.Name, flags)
	case m.State != "failed":
		return nil
	case m.Entity == "":
		return fmt.Errorf("migration %s failed: %s", m.Name, m.Error)
	}
	return fmt.Errorf("migration %s failed at %s/%s: %s", m.Name, m.Collection, m.Entity, m.Error)
}

// readMigrations sends a request that changes nothing, and decodes the data of the response. If
// retry is true, it repeats the request during a failover.
func (c *functionsClient) readMigrations(ctx context.Context, retry bool, method, suffix string, request, data any) error {
	for start := time.Now(); ; {
		err := c.Exchange(ctx, callTimeout, method, c.functionsPath("/migrations"+suffix), request, &struct{ Data any }{data})
		if !retry || !isTransient(err) || time.Since(start) > migrationOutage || !waitFor(ctx, time.Second) {
			return err
		}
	}
}

func (c *functionsClient) listMigrations(ctx context.Context, retry bool) (list []migrationStatus, err error) {
	err = c.readMigrations(ctx, retry, http.MethodGet, "", nil, &list)
	return list, err
}

func (c *functionsClient) printMigrations(cmd *cobra.Command, _ []string) error {
	list, err := c.listMigrations(cmd.Context(), false)
	if err != nil {
		return err
	}
	client.PrintTable(cmd.OutOrStdout(), func(add func(...any)) {
		add("NAME", "COLLECTION", "STATE", "PROCESSED", "CHANGED")
		for _, m := range list {
			add(client.EscapeLine(m.Name), client.EscapeLine(m.Collection), client.EscapeLine(m.State), fmt.Sprintf("%d of %d", m.Processed, m.Total), m.Changed)
		}
	})
	for _, m := range list {
		if err := m.err(c.AppFlags); err != nil {
			fmt.Fprintln(cmd.OutOrStdout(), client.EscapeLines(err.Error()))
		}
	}
	return nil
}

func (c *functionsClient) changeMigration(ctx context.Context, name, action string) error {
	return c.manage(ctx, http.MethodPost, "/migrations/"+url.PathEscape(name)+"/"+action, nil, nil)
}

// controlMigration implements the subcommands retry, cancel and rerun.
func (c *functionsClient) controlMigration(cmd *cobra.Command, args []string) error {
	if err := c.changeMigration(cmd.Context(), args[0], cmd.Name()); err != nil {
		return err
	}
	if cmd.Name() != "cancel" {
		return c.followMigrations(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr(), args)
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "Canceled migration %s\n", args[0])
	return err
}

// waitForMigrations resumes failed migrations, and then calls followMigrations.
func (c *functionsClient) waitForMigrations(ctx context.Context, stdout, stderr io.Writer, expected ...string) error {
	list, err := c.listMigrations(ctx, true)
	for _, m := range list {
		if m.State == "failed" && err == nil {
			err = c.changeMigration(ctx, m.Name, "retry")
		}
	}
	if err != nil {
		return err
	}
	return c.followMigrations(ctx, stdout, stderr, expected)
}

// followMigrations shows the progress until all migrations have finished or one has stopped. It
// prints the result of those that finish in the meantime, and of the expected ones.
func (c *functionsClient) followMigrations(ctx context.Context, stdout, stderr io.Writer, expected []string) error {
	awaited := map[string]bool{}
	for _, name := range expected {
		awaited[name] = true
	}
	var bar client.Progress
	defer bar.Clear()
	for shown, delay := "", 10*time.Millisecond; ; delay = min(2*delay, client.TerminalProgressInterval) {
		list, err := c.listMigrations(ctx, len(awaited) > 0)
		if err != nil {
			return err
		}
		for _, m := range list {
			if awaited[m.Name] && m.State == "removed" {
				return fmt.Errorf("migration %s was removed before it finished", m.Name)
			}
			if awaited[m.Name] && m.State == "finished" {
				bar.Clear()
				fmt.Fprintf(stdout, "Migration %s changed %d of %d entities\n", client.EscapeLine(m.Name), m.Changed, m.Processed)
			}
			awaited[m.Name] = m.State != "finished" && m.State != "removed"
		}
		at := slices.IndexFunc(list, func(m migrationStatus) bool { return awaited[m.Name] })
		if at < 0 {
			return nil
		}
		m := &list[at]
		if err := m.err(c.AppFlags); err != nil {
			return err
		}
		if m.Name != shown || m.Processed < bar.Done {
			bar.Clear()
			bar.StartEntities(stderr, client.EscapeLine(m.Name), m.Processed)
		}
		shown, bar.Total = m.Name, m.Total
		if bar.Add(m.Processed - bar.Done); !waitFor(ctx, delay) {
			return fmt.Errorf("migration %s continues on the server: %w", m.Name, context.Cause(ctx))
		}
	}
}

// migrationPlan is the result of a dry run.
type migrationPlan struct {
	Migrations  []migrationStatus // unfinished migrations, in order
	Collections []migratedCollection
}

// migratedCollection describes a collection after all of its unfinished migrations.
type migratedCollection struct {
	Collection                  string
	Processed, Changed, Invalid uint64
	Violations                  []struct{ UUID, Reason string }
	RemovesProperties           bool
}

// dryRunMigrations runs the unfinished migrations of b without writing, or the deployed ones if b
// is nil. The results must satisfy the given settings, or else the stored ones.
func (c *functionsClient) dryRunMigrations(ctx context.Context, stderr io.Writer, b *bundle.Bundle, collections map[string]map[string]any) (*migrationPlan, error) {
	request := struct {
		*bundle.Bundle
		Collections map[string]map[string]any `json:"collections,omitempty"`
		Cursor      string                    `json:"cursor,omitempty"`
	}{Bundle: b, Collections: collections}
	plan := new(migrationPlan)
	var bar client.Progress
	defer bar.Clear()
	for bar.StartEntities(stderr, "dry run", 0); ; {
		var page struct {
			migratedCollection
			Migrations []migrationStatus
			Cursor     string
		}
		if err := c.readMigrations(ctx, request.Cursor != "", http.MethodPost, "/dry-run", request, &page); err != nil {
			return nil, err
		}
		plan.Migrations, request.Cursor = page.Migrations, page.Cursor
		if n := len(plan.Collections); n > 0 && plan.Collections[n-1].Collection == page.Collection {
			sum := &plan.Collections[n-1]
			sum.Processed, sum.Changed, sum.Invalid = sum.Processed+page.Processed, sum.Changed+page.Changed, sum.Invalid+page.Invalid
			sum.RemovesProperties = sum.RemovesProperties || page.RemovesProperties
			sum.Violations = append(sum.Violations, page.Violations...)
			sum.Violations = sum.Violations[:min(len(sum.Violations), shownMigrationViolations)]
		} else if page.Collection != "" {
			plan.Collections = append(plan.Collections, page.migratedCollection)
		}
		if page.Cursor == "" || plan.err(c.AppFlags) != nil {
			return plan, nil
		}
		bar.Total = plan.entities()
		bar.Add(page.Processed)
	}
}

// entities returns the size of the collections that have unfinished migrations.
func (p *migrationPlan) entities() (total uint64) {
	counted := map[string]bool{}
	for _, m := range p.Migrations {
		if !counted[m.Collection] {
			counted[m.Collection], total = true, total+m.Total
		}
	}
	return total
}

// err returns an error if a handler has failed or a migration is canceled.
func (p *migrationPlan) err(flags string) error {
	for _, m := range p.Migrations {
		if err := m.err(flags); err != nil {
			return fmt.Errorf("dry run: %w", err)
		}
	}
	return nil
}

// print lists the migrations, and the number of entities that they would change.
func (p *migrationPlan) print(w io.Writer) {
	for _, m := range p.Migrations {
		fmt.Fprintf(w, "+ migrations.%s: %s\n", client.EscapeLine(m.Name), client.EscapeLine(m.Collection))
	}
	for _, c := range p.Collections {
		fmt.Fprintf(w, "~ %s: migrations would change %d of %d entities\n", client.EscapeLine(c.Collection), c.Changed, c.Processed)
	}
}

func (c *functionsClient) printDryRun(cmd *cobra.Command, args []string) (err error) {
	var b *bundle.Bundle
	if len(args) > 0 {
		if b, err = bundle.Build(args[0]); err != nil {
			return err
		}
	}
	plan, err := c.dryRunMigrations(cmd.Context(), cmd.ErrOrStderr(), b, nil)
	if err != nil {
		return err
	}
	if err := plan.err(c.AppFlags); err != nil {
		return err
	}
	if plan.print(cmd.OutOrStdout()); len(plan.Migrations) == 0 {
		fmt.Fprintln(cmd.OutOrStdout(), "No unfinished migrations")
	}
	var invalid uint64
	for _, result := range plan.Collections {
		invalid += result.Invalid
		for _, v := range result.Violations {
			fmt.Fprintln(cmd.OutOrStdout(), client.EscapeLine(fmt.Sprintf("! %s/%s: %s", result.Collection, v.UUID, v.Reason)))
		}
	}
	if invalid > 0 {
		return fmt.Errorf(`%d entities would violate the stored schema; "trellis diff%s" uses the project's schema instead`, invalid, c.AppFlags)
	}
	return nil
}

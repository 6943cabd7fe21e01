package app

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// This file prints the plan and the result of a deployment.

// configChange is one difference between a deployment and the application.
type configChange struct {
	Path        string
	From, To    json.RawMessage
	Destructive bool
	Widening    bool
	Reason      string // why the change is destructive; empty if that is evident
}

// isFunction reports whether the change concerns one function.
func (c configChange) isFunction() bool { return strings.HasPrefix(c.Path, "functions.") }

// htmlUnescaper removes the escapes that make JSON safe for HTML. It matches an escaped backslash
// first, because the text after that is not an escape.
var htmlUnescaper = strings.NewReplacer(`\\`, `\\`, `\u003c`, "<", `\u003e`, ">", `\u0026`, "&")

// display returns a value of the change, or only the size of a long email template or translation.
func (c configChange) display(value json.RawMessage) string {
	const maxBytes = 500
	if strings.HasPrefix(c.Path, "branding.") && len(value) > maxBytes {
		return fmt.Sprintf("(%d bytes)", len(value))
	}
	return htmlUnescaper.Replace(string(value))
}

func (c configChange) String() string {
	line := fmt.Sprintf("~ %s: %s -> %s", c.Path, c.display(c.From), c.display(c.To))
	if string(c.From) == "null" {
		line = fmt.Sprintf("+ %s: %s", c.Path, c.display(c.To))
	} else if string(c.To) == "null" {
		line = fmt.Sprintf("- %s: %s", c.Path, c.display(c.From))
	}
	if c.Destructive {
		line += " (destructive)"
	}
	if c.Widening {
		line += " (widens access)"
	}
	return line
}

// functionInfo is the server's description of a function.
type functionInfo struct {
	Name, Kind, Collection, Cron string
	Allow, Args                  any
	Paths                        []string
}

// printf prints one line, and escapes the characters that could control a terminal.
func (d *deployment) printf(format string, args ...any) {
	fmt.Fprintln(d.cmd.OutOrStdout(), client.EscapeLine(fmt.Sprintf(format, args...)))
}

func (d *deployment) warn(warnings ...string) {
	for _, warning := range warnings {
		fmt.Fprintln(d.cmd.ErrOrStderr(), "warning:", client.EscapeLines(warning))
	}
}

// printPlan prints the changes and warnings of the first submission. A deployment of only functions
// or a site prints only the reasons why changes are destructive.
func (d *deployment) printPlan(result *deploymentResult) {
	if d.planPrinted {
		return
	}
	d.planPrinted = true
	defer d.warn(slices.Concat(d.relevantWarnings(result), d.upload.Warnings)...)
	defer d.printAccess(result.Access)
	defer d.printReasons(result.Changes)
	if d.settings == nil {
		return
	}
	for _, change := range result.Changes {
		switch {
		case change.Path == "site": // The upload has the details.
		case change.Path == "functions":
			d.printf("~ functions: code changed")
		case change.isFunction():
			d.printFunctionChange(change)
		default:
			d.printf("%s", change)
		}
	}
	for _, m := range result.Migrations {
		d.printf("+ migrations.%s: %s", m.Name, m.Collection)
	}
	if d.upload.hasChanges() {
		d.printf("~ site: %d added, %d changed, %d removed", d.upload.Added, d.upload.Changed, d.upload.Removed)
	}
	for _, path := range result.Unmanaged {
		fmt.Fprintln(d.cmd.ErrOrStderr(), "unmanaged:", client.EscapeLine(path))
	}
}

// relevantWarnings returns the warnings to print. Only "trellis diff" repeats the warnings about
// the settings of collections that do not change.
func (d *deployment) relevantWarnings(result *deploymentResult) []string {
	if d.isDiff {
		return result.Warnings
	}
	return slices.DeleteFunc(slices.Clone(result.Warnings), func(warning string) bool {
		return strings.HasPrefix(warning, "collections.") && !slices.ContainsFunc(result.Changes, func(c configChange) bool { return c.concerns(warning) })
	})
}

// concerns reports whether the change is to the collection that a warning is about, or to the inner
// or referenced collection that the warning names.
func (c configChange) concerns(warning string) bool {
	subject, text, _ := strings.Cut(warning, ": ")
	if strings.HasPrefix(c.Path+".", subject+".") {
		return true
	}
	_, rest, namesOther := strings.Cut(text, " collection ")
	other, _, _ := strings.Cut(rest, ",")
	return namesOther && strings.HasPrefix(c.Path+".", "collections."+other+".")
}

// collectionAccess is one row of the access report.
type collectionAccess struct {
	Collection                 string
	Sampled, Cascaded, Widened int
	Guest, NewUser             operationCounts
	Incomplete                 bool
}

// operationCounts holds the number of sampled entities that a caller can read, update and delete.
type operationCounts struct{ Read, Update, Delete int }

func (c operationCounts) String() string { return fmt.Sprintf("%d/%d/%d", c.Read, c.Update, c.Delete) }

// printAccess prints the access report. Only "trellis diff" prints the rows that are not widened.
func (d *deployment) printAccess(rows []collectionAccess) {
	if !d.isDiff {
		rows = slices.DeleteFunc(slices.Clone(rows), func(row collectionAccess) bool { return row.Widened == 0 })
	}
	if len(rows) == 0 {
		return
	}
	client.PrintTable(d.cmd.OutOrStdout(), func(add func(...any)) {
		add("collection", "sampled", "guest read/update/delete", "new user")
		for _, row := range rows {
			cells := []any{client.EscapeLine(row.Collection), row.Sampled, row.Guest, row.NewUser}
			if row.Cascaded > 0 {
				cells = append(cells, fmt.Sprint("deletable by cascade: ", row.Cascaded))
			}
			if row.Widened > 0 {
				cells = append(cells, fmt.Sprint("widened: ", row.Widened))
			}
			if row.Incomplete {
				cells = append(cells, "incomplete")
			}
			add(cells...)
		}
	})
}

// printReasons prints the reasons of the destructive changes that have one.
func (d *deployment) printReasons(changes []configChange) {
	for _, change := range changes {
		if change.Reason != "" {
			d.printf("destructive: %s", change.Reason)
		}
	}
}

// printFunctionChange prints a function that is added or removed, or its changed options.
func (d *deployment) printFunctionChange(change configChange) {
	var from, to functionInfo
	switch {
	case json.Unmarshal(change.From, &from) != nil || json.Unmarshal(change.To, &to) != nil:
		d.printf("%s", change)
	case from.Kind == "" && to.Kind == "": // The change has only a reason.
	case from.Kind == "":
		d.printf("+ %s: %s", change.Path, to.Kind)
	case to.Kind == "":
		d.printf("- %s: %s", change.Path, from.Kind)
	default:
		options := func(f functionInfo) []any { return []any{f.Kind, f.Collection, f.Allow, f.Args, f.Cron, f.Paths} }
		for i, name := range []string{"kind", "collection", "allow", "args", "cron", "path"} {
			before := encodeValue(options(from)[i])
			after := encodeValue(options(to)[i])
			if !bytes.Equal(before, after) {
				d.printf("%s", configChange{Path: change.Path + "." + name, From: before, To: after})
			}
		}
	}
}

// printViolations prints the entities that made a deployment fail.
func (d *deployment) printViolations(status *deploymentResult) {
	v := &status.Violations
	if v.Count == 0 {
		return
	}
	problem := "cannot be migrated or violate the new settings"
	if status.needsConfirmation() {
		problem = "would become invalid"
		if slices.ContainsFunc(status.Changes, configChange.convertsTimes) {
			problem = "would have their times converted, or become invalid"
		}
	}
	d.printf("! %d of %d entities %s", v.Count, max(v.Count, status.Progress.Total), problem)
	for _, e := range v.First {
		fmt.Fprintln(d.cmd.OutOrStdout(), "   ", client.EscapeLines(fmt.Sprintf("%s/%s: %s", e.Collection, e.UUID, e.Reason)))
	}
}

// convertsTimes reports whether the change converts the stored times of a collection.
func (c configChange) convertsTimes() bool {
	segments := strings.Split(c.Path, ".")
	return len(segments) == 3 && segments[0] == "collections" && segments[2] == "times"
}

// mayInvalidate reports whether changes can make stored entities of a collection invalid.
func mayInvalidate(changes []configChange, collection string) bool {
	return slices.ContainsFunc(changes, func(c configChange) bool {
		setting, ok := strings.CutPrefix(c.Path, "collections."+collection+".")
		return ok && (c.Destructive || strings.HasPrefix(setting, "schema"))
	})
}

// printInvalid prints the invalid entities of a collection. A deployment that is confirmed in
// advance does not look for them.
func (d *deployment) printInvalid(ctx context.Context, collection string) {
	const maxListed = 10
	var lines []string
	compared, count := 0, 0
	for cursor, more := "", true; more; more = cursor != "" {
		var page struct {
			Cursor string
			Unfit  struct {
				Compared, Count int
				First           []struct{ UUID, Reason string }
			}
		}
		path := d.collectionPath(collection) + "/_settings?unfit=true&cursor=" + url.QueryEscape(cursor)
		if err := d.Do(ctx, http.MethodGet, path, client.WholeBody{Value: &page}); err != nil {
			d.warn(fmt.Sprintf("failed to list the invalid entities of collection %s: %v", collection, err))
			return
		}
		cursor = page.Cursor
		compared += page.Unfit.Compared
		count += page.Unfit.Count
		for _, e := range page.Unfit.First[:min(len(page.Unfit.First), maxListed-len(lines))] {
			lines = append(lines, fmt.Sprintf("%s/%s: %s", collection, e.UUID, e.Reason))
		}
	}
	if count > 0 {
		d.printf("! %d of %d entities are invalid", count, compared)
	}
	for _, line := range lines {
		fmt.Fprintln(d.cmd.OutOrStdout(), "   ", client.EscapeLines(line))
	}
}

// printActivated describes a successful deployment. A request for details that fails is only a
// warning, because the deployment is active.
func (d *deployment) printActivated(ctx context.Context, result *deploymentResult) {
	if len(result.Migrations) > 0 {
		d.printMigrated(ctx, result.Migrations)
	}
	if result.ID != 0 && !d.isSiteOnly() {
		d.printf("Deployment %d of %s/%s is active", result.ID, d.Org, d.App)
	}
	if result.Bundle != 0 {
		d.printFunctions(ctx)
	}
	if result.Release != 0 || d.isSiteOnly() {
		d.printSite(ctx)
	}
}

// printMigrated prints the number of changed entities for each collection that has been migrated.
func (d *deployment) printMigrated(ctx context.Context, ran []migrationStatus) {
	list, err := d.listMigrations(ctx)
	if err != nil {
		d.warn("failed to list the migrations: " + err.Error())
	}
	printed := map[string]bool{}
	for _, m := range list {
		if !printed[m.Collection] && slices.ContainsFunc(ran, func(r migrationStatus) bool { return r.Name == m.Name }) {
			printed[m.Collection] = true
			d.printf("Migrations changed %d of %d entities in %s", m.Changed, m.Processed, m.Collection)
		}
	}
}

func (d *deployment) printFunctions(ctx context.Context) {
	var active struct{ Functions []functionInfo }
	if err := d.Do(ctx, http.MethodGet, d.functionsPath(""), &active); err != nil {
		d.warn("failed to list the functions: " + err.Error())
		return
	}
	client.PrintTable(d.cmd.OutOrStdout(), func(add func(...any)) {
		for _, f := range active.Functions {
			detail := "allow: administrators"
			if f.Collection != "" {
				detail = "collection: " + f.Collection
			} else if f.Allow != nil {
				detail = fmt.Sprint("allow: ", f.Allow)
			}
			if f.Cron != "" {
				detail += "; cron: " + f.Cron
			}
			if f.Paths != nil {
				detail += fmt.Sprint("; path: ", f.Paths)
			}
			add("  "+client.EscapeLine(f.Name), client.EscapeLine(f.Kind), client.EscapeLine(detail))
		}
	})
}

func (d *deployment) printSite(ctx context.Context) {
	d.printActiveRelease(d.cmd, d.upload.Release)
	var site siteState
	if err := d.Do(ctx, http.MethodGet, d.sitePath(), &site); err != nil {
		d.warn("failed to list the site's host names: " + err.Error())
		return
	}
	d.printSiteURLs(d.cmd, &site)
}

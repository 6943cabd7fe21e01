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

// maxInvalidExamples is the number of invalid entities that a plan lists for each collection.
const maxInvalidExamples = 3

// maxRechecked is the size of the largest collection that is checked again when a plan is executed.
const maxRechecked = 1000

// configPlan is the server's description of the effect of a configuration.
type configPlan struct {
	Changes             []configChange
	Unmanaged, Warnings []string
	Invalidated         []invalidatedEntities
	Cursor              string

	stored json.RawMessage // configuration that the changes start from
	etag   string          // version of stored
}

type configChange struct {
	Path        string
	From, To    json.RawMessage
	Destructive bool
}

// invalidatedEntities counts the entities of a collection that a schema would make invalid.
type invalidatedEntities struct {
	Collection      string
	Compared, Count uint64
	First           []struct{ UUID, Reason string }
}

func (c configChange) String() string {
	line := fmt.Sprintf("~ %s: %s -> %s", c.Path, c.From, c.To)
	if string(c.From) == "null" {
		line = fmt.Sprintf("+ %s: %s", c.Path, c.To)
	} else if string(c.To) == "null" {
		line = fmt.Sprintf("- %s: %s", c.Path, c.From)
	}
	if c.Destructive {
		line += " (destructive)"
	}
	return line
}

// encodeValue encodes a value that was decoded from JSON, which cannot fail.
func encodeValue(value any) json.RawMessage {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

// putConfig submits a configuration with the given query string.
func (d *deployment) putConfig(ctx context.Context, config []byte, etag, query string) (result configPlan, err error) {
	api := d.Client
	api.ContentType, api.IfMatch = "application/json", etag
	err = api.DoWithTimeout(ctx, client.RequestTimeout, http.MethodPut, d.AppPath("/config?"+query), bytes.NewReader(config), &result)
	if hasStatus(err, http.StatusPreconditionFailed) {
		return result, fmt.Errorf("the settings were changed concurrently: %w", err)
	}
	return result, d.settings.locate(err)
}

// dryRunSettings validates the settings, and counts all entities that they would make invalid.
func (d *deployment) dryRunSettings(ctx context.Context) (*configPlan, error) {
	stored, etag, err := d.fetchConfig(ctx)
	if err != nil {
		return nil, err
	}
	query := fmt.Sprint("dryRun=true&prune=", d.prune)
	plan, err := d.putConfig(ctx, d.settings.json, "", query)
	if plan.stored, plan.etag = stored, etag; plan.Cursor != "" {
		fmt.Fprintln(d.cmd.ErrOrStderr(), "Checking the stored entities against the new schemas")
	}
	for page := plan; err == nil && page.Cursor != ""; {
		page, err = d.putConfig(ctx, d.settings.json, "", query+"&cursor="+url.QueryEscape(page.Cursor))
		for _, found := range page.Invalidated {
			total := plan.invalidatedIn(found.Collection)
			total.Compared, total.Count, total.First = total.Compared+found.Compared, total.Count+found.Count, append(total.First, found.First...)
		}
	}
	return &plan, err
}

// invalidatedIn returns the entry of a collection in p.Invalidated, and adds it if it is missing.
func (p *configPlan) invalidatedIn(collection string) *invalidatedEntities {
	i := slices.IndexFunc(p.Invalidated, func(e invalidatedEntities) bool { return e.Collection == collection })
	if i < 0 {
		i, p.Invalidated = len(p.Invalidated), append(p.Invalidated, invalidatedEntities{Collection: collection})
	}
	return &p.Invalidated[i]
}

func (d *deployment) planSettings(ctx context.Context) (err error) {
	if d.config, err = d.dryRunSettings(ctx); err != nil {
		return err
	}
	for _, change := range d.config.Changes {
		d.report("%s", change)
		d.risky = d.risky || change.Destructive
	}
	for _, path := range d.config.Unmanaged {
		fmt.Fprintln(d.cmd.ErrOrStderr(), "unmanaged:", client.EscapeLine(path))
	}
	d.warn(d.config.Warnings...)
	if err := d.checkBindings(); err != nil {
		return err
	}
	if err := d.planMigrations(ctx); err != nil {
		return err
	}
	for _, found := range d.config.Invalidated {
		if found.Count > 0 {
			d.risky = true
			d.reportInvalidated(found)
		}
	}
	return d.checkUniqueKeys(ctx)
}

func (d *deployment) reportInvalidated(found invalidatedEntities) {
	d.report("! collections.%s: %d of %d entities would become invalid", found.Collection, found.Count, found.Compared)
	for _, e := range found.First[:min(len(found.First), maxInvalidExamples)] {
		d.report("    %s: %s", e.UUID, e.Reason)
	}
}

// checkBindings checks the collections and roles that the functions name against the new settings.
func (d *deployment) checkBindings() error {
	var stored struct{ Roles map[string]json.RawMessage }
	if err := json.Unmarshal(d.config.stored, &stored); err != nil {
		return err
	}
	exists := map[string]bool{"roles.admin": true, "roles.default": true, "roles.guest": true}
	for name := range stored.Roles {
		exists["roles."+name] = true
	}
	for _, change := range d.config.Changes {
		exists[change.Path] = string(change.To) != "null"
	}
	for _, f := range d.bundle.Functions {
		if kept, changed := exists["collections."+f.Collection]; changed && !kept && f.Kind != "migration" {
			return fmt.Errorf("function %s uses the collection %s, which --prune would drop", f.Name, f.Collection)
		}
		roles, _ := f.Allow.([]any)
		for _, role := range roles {
			if !exists[strings.ToLower(fmt.Sprint("roles.", role))] {
				d.warn(fmt.Sprintf("function %s allows the role %q, which the settings do not define", f.Name, role))
			}
		}
	}
	return nil
}

func (d *deployment) deploySettings(ctx context.Context) error {
	if d.settings == nil {
		return nil
	}
	if d.transition != nil {
		return d.startTransition(ctx)
	}
	return d.applySettings(ctx, d.config)
}

// applySettings executes a confirmed plan, and waits for the indexes. It sends even unchanged
// settings, because that upgrades an application from an earlier release and otherwise writes
// nothing.
func (d *deployment) applySettings(ctx context.Context, plan *configPlan) error {
	// Without allowDestructive, the server checks the entities again, which must fit in one request.
	allow := d.yes || d.risky || plan.Cursor != "" || slices.ContainsFunc(plan.Invalidated, func(e invalidatedEntities) bool { return e.Compared > maxRechecked })
	_, err := d.putConfig(ctx, d.settings.json, plan.etag, fmt.Sprintf("prune=%t&allowDestructive=%t", d.prune, allow))
	if err != nil {
		return err
	}
	if len(d.config.Changes) > 0 || !d.isProject {
		fmt.Fprintf(d.cmd.OutOrStdout(), "Changes applied: %d\n", len(d.config.Changes))
	}
	return d.waitForBuilds(d.cmd, d.settings, false)
}

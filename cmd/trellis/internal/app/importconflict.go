package app

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// entityPage is a response that lists entities.
type entityPage struct {
	Entities []listedEntity `json:"entities"`
	Cursor   string         `json:"cursor"`
}

type listedEntity struct {
	UUID string `json:"uuid"`
	Path any    `json:"path"`
}

// get reads a path below the application. It leaves got unchanged if the path does not exist.
func (im *importCommand) get(ctx context.Context, path string, got any) error {
	err := im.requestJSON(ctx, http.MethodGet, fmt.Sprintf("/%s/%s/%s", url.PathEscape(im.Org), url.PathEscape(im.App), path), nil, got)
	if r, ok := errors.AsType[*client.RequestError](err); err == nil || (ok && r.Status == http.StatusNotFound) {
		return nil
	}
	return fmt.Errorf("read %s: %w", path, err)
}

// checkExisting returns an error if the import would change the settings of a collection that
// has entities or settings of its own, because that could expose data. It changes nothing.
func (im *importCommand) checkExisting(ctx context.Context, spool *importer.Spool) error {
	var conflicts []string
	for _, r := range spool.Restrictions() {
		changed, err := im.changedSettings(ctx, spool, r)
		if err != nil {
			return err
		}
		if len(changed) > 0 {
			conflicts = append(conflicts, r.Collection+" ("+strings.Join(changed, ", ")+")")
		}
	}
	if len(conflicts) > 0 {
		return fmt.Errorf("the import would change the settings of collections that already have settings or entities: %s; "+
			"import into an empty application, or pass --replace to apply the imported settings to the existing entities as well", strings.Join(conflicts, ", "))
	}
	return nil
}

// changedSettings returns the names of the settings that r would change in a collection that is in
// use.
func (im *importCommand) changedSettings(ctx context.Context, spool *importer.Spool, r importer.Restriction) ([]string, error) {
	collection := url.PathEscape(r.Collection)
	var page entityPage
	if err := im.get(ctx, collection+"?limit=1", client.WholeBody{Value: &page}); err != nil {
		return nil, err
	}
	var stored struct {
		importer.Settings
		LastUpdated int64 `json:"lastUpdated"`
	}
	if err := im.get(ctx, collection+"/_settings", &stored); err != nil {
		return nil, err
	}
	current := stored.Settings
	// Clearing the settings resets lastUpdated, but keeps the rules.
	hasInitialRule := current.Rules.Read == "" || current.Rules.Read == "owner = ${user}"
	if len(page.Entities) == 0 && stored.LastUpdated == 0 && hasInitialRule {
		return nil, nil
	}
	// An interrupted import leaves a collection without its constraints, and locked if its rules name
	// groups.
	locked := r.Rules.NamesGroups() && current.Rules == importer.Locked()
	unconstrained := r.WithoutNewConstraints(&current.Model)
	if locked || !slices.Equal(unconstrained.Changes(&current), r.Changes(&current)) {
		own, err := im.hasOnlyImported(ctx, spool, collection)
		if err != nil {
			return nil, err
		}
		if own {
			r = unconstrained
		}
		if own && locked {
			r.Rules = current.Rules
		}
	}
	// The server returns rules with the paths of groups instead of their UUIDs.
	for _, id := range r.Rules.Groups() {
		var group entityPage
		if err := im.get(ctx, "groups/"+id, client.WholeBody{Value: &group}); err != nil {
			return nil, err
		}
		for _, e := range group.Entities {
			r.Rules = r.Rules.RenameGroup(id, fmt.Sprint(e.Path))
		}
	}
	return r.Changes(&current), nil
}

// hasOnlyImported reports whether the spool contains every entity of a collection.
func (im *importCommand) hasOnlyImported(ctx context.Context, spool *importer.Spool, collection string) (bool, error) {
	imported := spool.IDs()
	for query := (url.Values{"limit": {"1000"}}); ; {
		var page entityPage
		if err := im.get(ctx, collection+"?"+query.Encode(), client.WholeBody{Value: &page}); err != nil {
			return false, err
		}
		for _, e := range page.Entities {
			if id, _ := entity.ParseID(e.UUID); !imported[id] {
				return false, nil
			}
		}
		if page.Cursor == "" {
			return true, nil
		}
		query.Set("cursor", page.Cursor)
	}
}

// noteExistingRoles adds a note to the report for each imported role that may replace another role
// with the same name. Without --replace, that can only be the initial role admin.
func (im *importCommand) noteExistingRoles(ctx context.Context, spool *importer.Spool) error {
	return spool.Guards(func(_ importer.Location, text []byte) error {
		line, err := transfer.NewExcerptReader(bytes.NewReader(text)).Next()
		if err != nil {
			return nil //nolint:nilerr // The server reports an invalid line when it is imported.
		}
		var role struct {
			Name string `json:"name"`
		}
		if err := json.Unmarshal(line.Entity.JSON, &role); err != nil {
			return nil //nolint:nilerr // The server also reports an invalid role.
		}
		if !im.replace && !strings.EqualFold(role.Name, "admin") {
			return nil
		}
		var page entityPage
		// A failed lookup must not stop the import, because not every name is a valid path segment.
		if im.get(ctx, "roles/"+url.PathEscape(role.Name), client.WholeBody{Value: &page}) == nil && len(page.Entities) == 1 && page.Entities[0].UUID != line.Entity.ID.String() {
			spool.Note("role %s already existed; unless it had members, the imported role has replaced it and has none of its permissions", role.Name)
		}
		return ctx.Err()
	})
}

// allowRepeatedNames makes "name" an ordinary property of a collection, unless the collection
// already has entities or settings of its own.
func (im *importCommand) allowRepeatedNames(ctx context.Context, name string) error {
	collection := url.PathEscape(name)
	var page entityPage
	if err := im.get(ctx, collection+"?limit=1", client.WholeBody{Value: &page}); err != nil {
		return err
	}
	if len(page.Entities) > 0 {
		return nil
	}
	var current struct {
		LastUpdated int64              `json:"lastUpdated"`
		Unique      []schema.UniqueKey `json:"unique"`
	}
	if err := im.get(ctx, collection+"/_settings", &current); err != nil {
		return err
	}
	if current.LastUpdated != 0 {
		return nil
	}
	isNameKey := func(key schema.UniqueKey) bool {
		return !key.Exact && slices.Equal(key.Properties, []string{"owner", "name"})
	}
	body := transfer.MustMarshal(map[string]any{"uniqueName": false, "unique": slices.DeleteFunc(current.Unique, isNameKey)})
	path := fmt.Sprintf("/%s/%s/%s/_settings?replace_all=false", url.PathEscape(im.Org), url.PathEscape(im.App), collection)
	if err := im.requestJSON(ctx, http.MethodPut, path, body, nil); err != nil {
		return fmt.Errorf("allow repeated names in collection %s: %w", name, err)
	}
	im.printf("note: names repeat in %s, so the collection has uniqueName false and its entities are addressed by UUID", name)
	return nil
}

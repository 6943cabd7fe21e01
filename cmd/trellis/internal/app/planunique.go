package app

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// rawEntityPage is like [entityPage], but keeps all properties.
type rawEntityPage struct {
	Entities []json.RawMessage
	Cursor   string
}

// checkUniqueKeys returns an error if stored entities violate a unique key that a project adds. It
// omits collections with a pending migration, which may remove the duplicates.
func (d *deployment) checkUniqueKeys(ctx context.Context) error {
	if !d.isProject { // "trellis apply" adds such a key, which prevents further duplicates.
		return nil
	}
	_, stored := collectionsOf(d.config.stored)
	_, declared := collectionsOf(d.settings.json)
	for _, f := range d.bundle.Functions {
		if slices.Contains(d.migrations, f.Name) {
			delete(declared, f.Collection)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		existing := uniqueKeysOf(stored[name])
		for _, key := range uniqueKeysOf(declared[name]) {
			if slices.ContainsFunc(existing, func(other []string) bool { return slices.Equal(key, other) }) {
				continue
			}
			if err := d.checkUniqueKey(ctx, name, key); err != nil {
				return err
			}
		}
	}
	return nil
}

// uniqueKeysOf returns the case-folded properties of each unique key in a collection's settings.
func uniqueKeysOf(collection map[string]any) (list [][]string) {
	_ = json.Unmarshal(encodeValue(collection["unique"]), &list) // The server has validated them.
	for _, key := range list {
		for i := range key {
			key[i] = casefold.String(key[i])
		}
	}
	return list
}

// checkUniqueKey reads a collection until it finds a duplicate. It runs in the client, because it
// needs memory for every entity.
func (d *deployment) checkUniqueKey(ctx context.Context, collection string, properties []string) error {
	path := fmt.Sprintf("/%s/%s/%s?", url.PathEscape(d.Org), url.PathEscape(d.App), url.PathEscape(collection))
	key, holders := &entity.Constraint{Properties: properties}, map[keys.KeyHash]entity.ID{}
	for query := (url.Values{"limit": {"1000"}}); ; {
		var page rawEntityPage
		if err := d.Do(ctx, http.MethodGet, path+query.Encode(), client.WholeBody{Value: &page}); err != nil && !hasStatus(err, http.StatusNotFound) {
			return fmt.Errorf("check the new unique key of collection %s: %w", collection, err)
		}
		for _, e := range page.Entities {
			hash, state, err := index.KeyOf(nil, key, e)
			if err != nil {
				return err
			}
			if state != index.KeyPresent {
				continue
			}
			id, _ := index.Target(jsontext.Value(e).Get("uuid"))
			if other, taken := holders[hash]; taken && other != id {
				return fmt.Errorf("the new unique key [%s] of collection %s has duplicates, for example %s and %s; change or delete them, or add a data migration",
					strings.Join(properties, ", "), collection, other, id)
			}
			holders[hash] = id
		}
		if page.Cursor == "" {
			return nil
		}
		if !query.Has("cursor") {
			fmt.Fprintf(d.cmd.ErrOrStderr(), "Checking collection %s for duplicates\n", collection)
		}
		query.Set("cursor", page.Cursor)
	}
}

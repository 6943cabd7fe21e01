package directory

import (
	"context"
	"crypto/subtle"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// authenticateKey returns the principal of an API key and caches it for the given version of the
// registry.
func (d *Directory) authenticateKey(ctx context.Context, text string, registry uint64, now int64) (*auth.Principal, error) {
	owner, hash, err := auth.ParseAPIKey(text)
	if err != nil {
		return nil, err
	}
	s := session{app: entity.Management, registry: registry}
	size := 0
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		k, found, err := tables.APIKeys.Of(owner).Get(v, entity.HashID(hash[:]))
		switch {
		case err != nil:
			return wrapRead("read API key", err)
		case !found || subtle.ConstantTimeCompare(k.Hash[:], hash[:]) != 1:
			return fault.New(fault.AuthInvalid, "API key is unknown or was revoked")
		case k.Expires != 0 && k.Expires <= now:
			return fault.New(fault.ExpiredToken, "API key has expired")
		}
		s.use, size = newLastUse(k.LastUsed, owner), auth.Size(k.Permissions...)+textWeight(k.Permissions)+auth.Size(k.Roles...)
		s.principal, err = keyPrincipal(v, owner, &k)
		return err
	})
	if err != nil {
		return nil, err
	}
	d.tokens.putWeighted(hash, s, registry, size)
	d.noteUse(ctx, &s, hash, now)
	return s.principal, nil
}

// keyPrincipal returns the principal of an API key, or an error if the key's owner is deleted.
func keyPrincipal(v *storage.View, owner entity.ID, k *entity.APIKey) (*auth.Principal, error) {
	kind := auth.OwnerOrganization
	if k.Application {
		kind = auth.OwnerApplication
	}
	p, err := clientPrincipal(v, kind, owner)
	if err != nil {
		return nil, err
	}
	return p, setKey(p, owner, k)
}

// setKey turns the principal of an owner's client into the principal of its API key.
func setKey(p *auth.Principal, owner entity.ID, k *entity.APIKey) error {
	permissions, err := parsePermissions(k.Permissions)
	if err != nil {
		return err
	}
	p.Kind = auth.APIKey
	p.ID = k.ID()
	p.Expires = k.Expires
	p.Key = &auth.KeyInfo{Name: k.Name, Owner: owner, FullAccess: k.FullAccess, BypassRules: k.BypassRules, Roles: k.Roles, Size: auth.Size(k.Permissions...)}
	if len(permissions) > 0 {
		p.Key.Permissions = auth.NewSet(permissions)
	}
	return nil
}

// RuledCollection returns the name of a collection with row-level rules that the permissions or
// roles of an application's new key may reach, or "" if there is none.
func (d *Directory) RuledCollection(ctx context.Context, app *Application, k *entity.APIKey) (name string, err error) {
	p := &auth.Principal{App: app.ID}
	if err := setKey(p, app.ID, k); err != nil {
		return "", err
	}
	access, err := d.Access(ctx, p, &app.Application.Application, app.Number)
	if err != nil {
		return "", err
	}
	err = d.withView(ctx, app.Number, func(v *storage.View) error {
		all, err := storage.Collections(v, app.Number)
		if err != nil {
			return wrapRead("read collections", err)
		}
		for i := range all {
			if !access.MayUse(all[i].Name) {
				continue
			}
			settings, _, err := storage.SharedSettings(v, app.Number, all[i].ID)
			if err != nil {
				return wrapRead("read settings", err)
			}
			if settings.Rules != (entity.RowRules{}) {
				name = all[i].Name
				return nil
			}
		}
		return nil
	})
	return name, err
}

// findRoles returns the UUIDs of the named roles, and the names of those that do not exist.
func (d *Directory) findRoles(ctx context.Context, app entity.AppID, names []string) (ids []entity.ID, missing []string, err error) {
	err = d.withView(ctx, app, func(v *storage.View) error {
		for _, name := range names {
			e, ok, err := findBy(v, app, "roles", "name", name)
			if err != nil {
				return err
			}
			if ok {
				ids = append(ids, e.ID)
			} else {
				missing = append(missing, name)
			}
		}
		return nil
	})
	return ids, missing, err
}

// RequireRoles returns an IllegalArgument error unless the application has all the named roles.
func (d *Directory) RequireRoles(ctx context.Context, app *Application, names []string) error {
	if err := d.Initialize(ctx, &app.Application.Application, app.Number); err != nil {
		return err
	}
	_, missing, err := d.findRoles(ctx, app.Number, names)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		return fault.New(fault.IllegalArgument, "unknown roles: %s", strings.Join(missing, ", "))
	}
	return nil
}

// APIKeys returns the API keys of an organization or application, including expired keys.
func (d *Directory) APIKeys(ctx context.Context, owner entity.ID) (list []entity.APIKey, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		list, err = tables.Values(v, tables.APIKeys.Of(owner))
		return err
	})
	return list, wrapRead("read API keys", err)
}

// Package appconfig reads the declarative configuration of an application, and plans its changes.
// Package deployments applies them.
//
// Both the stored state and a submitted document are converted to the same canonical [Document], in
// which every setting is explicit. Their difference is the list of changes, so applying a document
// twice changes nothing the second time.
package appconfig

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/branding"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits on a configuration.
const (
	MaxBytes         = maxSettingsBytes + branding.MaxBytes
	maxSettingsBytes = 1 << 20 // size without the branding
	maxCollections   = 500
	maxNames         = 500 // maximum number of roles, and of groups
)

const (
	version     = 1
	accessOpen  = "open"
	accessOwner = "owner"
)

// Service reads configurations and plans their changes. It is safe for concurrent use.
type Service struct {
	Cluster   cluster.Node
	Directory *directory.Directory
	Accounts  *accounts.Accounts
	Providers providers.Settings
	Webhooks  *webhooks.Service
	Schemas   *validation.Validator
	Protocol  func() uint32 // returns the protocol version of the cluster
}

// Document is the configuration of an application. It contains no secrets and no times.
type Document struct {
	Version     int                    `json:"version"`
	Access      string                 `json:"access,omitempty" enum:"owner,open" doc:"required unless the application is open by default"`
	AutoCreate  *bool                  `json:"autoCreateCollections,omitempty" doc:"whether users can create collections; by default, only if the configuration lists none"`
	Teams       *schema.Teams          `json:"teams,omitempty"`
	Auth        Auth                   `json:"auth,omitzero"`
	Branding    accounts.Branding      `json:"branding,omitzero"`
	RateLimits  Rates                  `json:"rateLimits,omitzero"`
	Roles       map[string][]string    `json:"roles,omitempty"`
	Groups      []string               `json:"groups,omitempty"`
	Webhooks    map[string]Webhook     `json:"webhooks,omitempty"`
	Collections map[string]*Collection `json:"collections,omitempty"`
}

// Auth holds the settings for signing up and signing in.
type Auth struct {
	RequireEmailConfirmation bool     `json:"requireEmailConfirmation,omitempty"`
	RequireApproval          bool     `json:"requireApproval,omitempty"`
	TokenTTL                 *int64   `json:"tokenTtl,omitempty" doc:"in milliseconds; 0 means that tokens never expire"`
	RedirectURIs             []string `json:"redirectUris,omitempty"`
	// SignIn holds the settings of the sign-in methods.
	SignIn directory.SignInSettings `json:"signIn,omitzero"`
	// Providers holds the settings of the identity providers by name, without their secrets.
	Providers map[string]directory.Fields `json:"providers,omitempty"`
}

// Rates holds rate limits in requests per second, like [wire.Rates]. Zero means unlimited.
type Rates struct {
	Address int `json:"address,omitempty"`
	User    int `json:"user,omitempty"`
	All     int `json:"all,omitempty"`
}

// Webhook holds the settings of a webhook, except for its custom headers, which are secrets.
type Webhook struct {
	URL        string `json:"url"`
	Collection string `json:"collection"`
	Condition  string `json:"ql,omitempty"`
	Paused     bool   `json:"paused,omitempty"`
	MaxChanges *int   `json:"maxChanges,omitempty" doc:"absent selects the default"`
}

// newWebhook returns the canonical form of a webhook's settings.
func newWebhook(w *webhooks.Webhook) Webhook {
	maxChanges := cmp.Or(w.MaxChanges, webhooks.DefaultMaxChanges)
	return Webhook{URL: w.URL, Collection: w.Collection, Condition: w.Condition, Paused: w.State == "paused", MaxChanges: &maxChanges}.canonical()
}

func (w Webhook) canonical() Webhook {
	if w.MaxChanges != nil && *w.MaxChanges == webhooks.DefaultMaxChanges {
		w.MaxChanges = nil
	}
	return w
}

// change returns the update that gives a webhook these settings. It keeps the custom headers.
func (w Webhook) change() webhooks.Change {
	defaultMax := webhooks.DefaultMaxChanges
	return webhooks.Change{URL: &w.URL, Collection: &w.Collection, Condition: &w.Condition, Paused: &w.Paused, MaxChanges: cmp.Or(w.MaxChanges, &defaultMax)}
}

// Collection holds the settings of a collection.
type Collection struct {
	Fields           any               `json:"fields,omitempty" doc:"indexed properties: none or a list; by default, all"`
	Indexes          [][]string        `json:"indexes,omitempty"`
	QueueIndex       string            `json:"queueIndex,omitempty"`
	IndexConsistency string            `json:"indexConsistency,omitempty"`
	Rules            map[string]string `json:"rules,omitempty"`
	Stamp            json.RawMessage   `json:"stamp,omitempty"`
	Schema           json.RawMessage   `json:"schema,omitempty"`
	schema.Model
}

// Change is one difference between the stored configuration and a submitted one. From is nil for a
// setting that is added, and To is nil for one that is removed.
type Change struct {
	Path        string `json:"path"`
	From        any    `json:"from" doc:"previous value"`
	To          any    `json:"to" doc:"new value"`
	Destructive bool   `json:"destructive"`
	Widening    bool   `json:"widening,omitempty" doc:"whether the change removes a protection, and therefore needs allowWidening"`
	Reason      string `json:"reason,omitempty" doc:"why the change is destructive, and how to avoid or reverse it; absent if that is evident"`
}

// Plan describes how to apply a configuration.
type Plan struct {
	Changes   []Change
	Unmanaged []string // paths of the objects that the document omits and that are kept
	Warnings  []string
	Empty     []string // collections whose changes would be destructive if they had entities
	Widening  []string // reasons why the access mode needs the confirmation of wider access
	// Settings holds the resulting settings by collection.
	Settings map[string]*entity.Settings
	Roles    map[string][]string // permissions of the roles in the resulting configuration
	Renames  entity.Renames      // renames of the resulting configuration

	Configure *command.Configure // nil if nothing changes
	Remaining []byte             // argument of [Service.ApplyRemaining], or nil
	Digest    entity.ID          // identifies the submitted configuration
}

// Options controls how a configuration is applied.
type Options struct {
	Prune     bool // drop the collections, roles, providers and webhooks that the document omits
	Condition wire.Condition
	By        string // name of the caller, recorded in the settings of changed collections
}

// etag returns the version of a document, which is derived from its content.
func (d *Document) etag() (entity.ETag, error) {
	text, err := json.Marshal(d)
	sum := sha256.Sum256(text)
	return entity.ETag{Rev: entity.Seq(binary.BigEndian.Uint32(sum[:])) + 1, Modified: int64(binary.BigEndian.Uint64(sum[8:]) >> 16)}, err
}

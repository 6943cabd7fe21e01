package assets

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// signWord is the path segment after a collection at which clients request signed URLs.
	signWord = "_fileurls"
	// signatureParam is the query parameter of a signed URL. The signature is not part of the path,
	// because paths appear in logs and traces.
	signatureParam = "signature"

	maxSignedPerRequest = 100
	defaultURLLifetime  = 30 * time.Minute
	maxURLLifetime      = 24 * time.Hour
	// maxURLWindow is the maximum period during which requests for a file get the same URL.
	maxURLWindow = 15 * time.Minute

	// A signature is the base64url encoding of the expiry time, the blob ID and a truncated HMAC.
	// The total is a multiple of three bytes, so the encoding has no unused bits.
	expiryBytes    = 8
	macBytes       = 24
	signatureBytes = expiryBytes + len(entity.ID{}) + macBytes
)

// grant is everything that a signature authenticates.
type grant struct {
	app        entity.ID
	collection string
	entity     entity.ID
	name       string // last segment of the URL; may be empty
	options    urlOptions

	blob    entity.ID // version of the file
	expires int64     // in milliseconds since the epoch
}

// sign returns the signature of the grant.
func (g *grant) sign(key *auth.Key) string {
	signature := binary.BigEndian.AppendUint64(make([]byte, 0, signatureBytes), uint64(g.expires)) // #nosec G115 -- verify reverses the conversion
	signature = append(signature, g.blob[:]...)
	mac := hmac.New(sha256.New, key[:])
	// Quoting makes the boundaries of the fields unambiguous. A hash never returns an error.
	_, _ = fmt.Fprintf(mac, "%x %s %q %s %q %q %t", signature, g.app, g.collection, g.entity, g.name, g.options.thumb, g.options.download)
	return base64.RawURLEncoding.EncodeToString(append(signature, mac.Sum(nil)[:macBytes]...))
}

// verify sets g.blob and g.expires from a signature, and reports whether the signature
// authenticates the resulting grant.
func (g *grant) verify(keys auth.SigningKeys, signature string) bool {
	raw, err := base64.RawURLEncoding.DecodeString(signature)
	if err != nil {
		return false
	}
	if len(raw) != signatureBytes {
		return false
	}
	g.expires, g.blob = int64(binary.BigEndian.Uint64(raw)), entity.ID(raw[expiryBytes:]) // #nosec G115 -- authenticated below
	return slices.ContainsFunc(keys, func(key auth.Key) bool { return hmac.Equal([]byte(g.sign(&key)), []byte(signature)) })
}

// path returns the signed URL relative to the application.
func (g *grant) path(key *auth.Key) string {
	path := "/" + url.PathEscape(g.collection) + "/" + g.entity.String() + "/" + entities.FileWord
	if g.name != "" {
		path += "/" + url.PathEscape(g.name)
	}
	path += "?"
	if g.options.thumb != "" {
		path += "thumb=" + g.options.thumb + "&"
	}
	if g.options.download {
		path += "download&"
	}
	return path + signatureParam + "=" + g.sign(key)
}

// expiryFor returns the expiry time of a URL in milliseconds. It rounds the current time down to
// the start of a window, so that all nodes issue the same URL during that window and browsers can
// cache the response. The URL is valid for more than half of the lifetime, and never for longer.
func expiryFor(now time.Time, lifetime time.Duration) int64 {
	return now.Truncate(min(lifetime/2, maxURLWindow)).Add(lifetime).UnixMilli()
}

// readSigned verifies the signature of a file URL, and passes the entity to read. It returns the
// remaining lifetime of the URL. Permissions and rules do not apply, because they were checked when
// the URL was signed.
func (f *Files) readSigned(c *entities.Call, name string, o urlOptions, read func(*storage.View, *entity.Entity) error) (time.Duration, error) {
	id, isID := entity.ParseID(c.Segments()[1])
	g := grant{app: c.Req.App.ID, collection: c.Type.Collection, entity: id, name: name, options: o}
	if !isID || c.Form() != entities.FormEntity || !g.verify(f.keys, c.Req.Query(signatureParam)) {
		f.rejectedURLs.WithLabelValues("invalid").Inc()
		return 0, fault.New(fault.ForbiddenOperation, "signature of the file URL is invalid; the URL must not be changed")
	}
	remaining := time.UnixMilli(g.expires).Sub(c.Req.Time())
	if remaining <= 0 {
		f.rejectedURLs.WithLabelValues("expired").Inc()
		return 0, fault.New(fault.ForbiddenOperation, "signed file URL has expired; request a new one")
	}
	return remaining, c.Read(func(v *storage.View) error {
		var e entity.Entity
		collection, found, err := storage.ReadCollectionID(v, c.Req.App.Number, g.collection)
		if err != nil {
			return err
		}
		if found {
			if e, found, err = storage.ReadEntityByID(v, c.Req.App.Number, collection, id); err != nil {
				return err
			}
		}
		if !found || e.Blob != g.blob {
			return fault.New(fault.EntityNotFound, "file was replaced or deleted after the URL was signed")
		}
		return read(v, &e)
	})
}

// Subresource returns the endpoint /{collection}/_fileurls, which issues signed URLs.
func (f *Files) Subresource() entities.Subresource {
	return entities.Subresource{Name: signWord, Serve: f.serveSign, ReadOnly: true, AuthorizesItself: true}
}

// signedURL is the result for one entity in a request for signed URLs: a URL or an error.
type signedURL struct {
	URL     string `json:"url,omitempty"`
	Path    string `json:"path,omitempty"`
	Expires int64  `json:"expires,omitempty" doc:"Unix milliseconds"`

	Status      int        `json:"status,omitempty"`
	Error       fault.Code `json:"error,omitempty"`
	Description string     `json:"error_description,omitempty"`
}

// serveSign handles GET /{collection}/_fileurls. It authorizes each entity separately, because a
// caller may have permission for some entities but not for the collection.
func (f *Files) serveSign(c *entities.Call) (*wire.Response, error) {
	req := c.Req
	req.NoStore()
	o, err := f.parseOptions(req)
	if err != nil {
		return nil, err
	}
	names, lifetime, err := parseSignRequest(req)
	if err != nil {
		return nil, err
	}
	base := req.BaseURL() + "/" + url.PathEscape(req.App.OrganizationName) + "/" + url.PathEscape(req.App.Name)
	g := grant{app: req.App.ID, collection: c.Type.Collection, options: o, expires: expiryFor(req.Time(), lifetime)}
	results := make([]signedURL, len(names))
	sizeChecked := false
	for i, name := range names {
		loaded := 0
		err := c.ForEntity(name).ReadAuthorized(func(v *storage.View, e *entity.Entity) error {
			loaded = len(e.JSON)
			file, err := findFile(v, req, e)
			if err == nil && !sizeChecked {
				err = o.checkSize(c, v)
				sizeChecked = err == nil
			}
			g.entity = e.ID
			g.blob = file.id
			g.name = file.name
			return err
		})
		if rejection := fault.ClientError(err); rejection != nil {
			results[i] = signedURL{Status: wire.Status(rejection.Code), Error: rejection.Code, Description: rejection.Message}
		} else if err != nil {
			return nil, err
		} else {
			path := g.path(&f.keys[0])
			results[i] = signedURL{URL: base + path, Path: path, Expires: g.expires}
			f.signedURLs.Inc()
		}
		// Entities can be large, so take turns with other clients.
		if err := req.Compute(loaded, func() error { return nil }); err != nil {
			return nil, err
		}
	}
	return req.Entities(c.Path).Field("files", results), nil
}

// parseSignRequest returns the entities and the lifetime in a request for signed URLs.
func parseSignRequest(req *wire.Request) (names []string, lifetime time.Duration, err error) {
	if _, err := req.Strict("entity", "thumb", "download", "ttl"); err != nil {
		return nil, 0, err
	}
	switch names = req.QueryAll("entity"); {
	case req.Method() != "GET":
		return nil, 0, fault.New(fault.NotAllowed, "method for %s must be GET", signWord)
	case req.Stale(): // A stale replica may accept a revoked token or permission.
		return nil, 0, fault.New(fault.IllegalArgument, "%s must not be stale in a request for signed URLs", wire.ConsistencyHeader)
	case len(names) == 0 || len(names) > maxSignedPerRequest:
		return nil, 0, fault.New(fault.IllegalArgument, "parameter entity must be given 1 to %d times (got %d)", maxSignedPerRequest, len(names))
	}
	for _, name := range names {
		if name == "" || !utf8.ValidString(name) || strings.ContainsRune(name, wire.ParamMark) {
			return nil, 0, fault.New(fault.IllegalArgument, "parameter entity must be the name or UUID of an entity (got %.100q)", name)
		}
	}
	if !req.HasQuery("ttl") {
		return names, defaultURLLifetime, nil
	}
	const maxSeconds = int(maxURLLifetime / time.Second)
	seconds, err := strconv.Atoi(req.Query("ttl"))
	if err != nil || seconds < 1 || seconds > maxSeconds {
		return nil, 0, fault.New(fault.IllegalArgument, "parameter ttl must be between 1 and %d seconds (got %.40q)", maxSeconds, req.Query("ttl"))
	}
	return names, time.Duration(seconds) * time.Second, nil
}

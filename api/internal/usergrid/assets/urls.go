package assets

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxFileAttempts is the number of versions of a file that one request tries to read.
	maxFileAttempts = 3
	// publicLifetime is the time for which a shared cache or the object store may serve a file after
	// a guest was allowed to read it.
	publicLifetime = time.Hour
	// revalidatePrivately is the Cache-Control header of a file that only its client may store.
	revalidatePrivately = "private, no-cache"
)

// urlOptions holds the query parameters of a file URL that affect the response.
type urlOptions struct {
	thumb    string // thumbnail size; empty for the original file
	size     entity.ThumbnailSize
	download bool
	version  string // checksum that the client expects; it affects only caching
}

// parseOptions parses the options of a file URL or of a request for signed URLs.
func (f *Files) parseOptions(req *wire.Request) (o urlOptions, err error) {
	for _, name := range []string{"thumb", "download", "ttl", "v", signatureParam} {
		if len(req.QueryAll(name)) > 1 {
			return o, fault.New(fault.IllegalArgument, "parameter %s must not be repeated", name)
		}
	}
	o.version = req.Query("v")
	if req.HasQuery("thumb") {
		var ok bool
		o.thumb = req.Query("thumb")
		if o.size, ok = entity.ParseThumbnailSize(o.thumb); !ok {
			return o, fault.New(fault.IllegalArgument, "parameter thumb must be WxH (crop) or WxHf (fit), with sides from 1 to %d (got %.40q)", entity.MaxThumbnailSide, o.thumb)
		}
	}
	if text := req.Query("download"); text == "" {
		o.download = req.HasQuery("download")
	} else if o.download, err = strconv.ParseBool(text); err != nil {
		return o, fault.New(fault.IllegalArgument, "parameter download must be empty, true or false (got %.40q)", text)
	}
	return o, nil
}

// checkSize returns an IllegalArgument error if the options request a thumbnail size that the
// call's collection does not allow.
func (o *urlOptions) checkSize(c *entities.Call, v *storage.View) error {
	if o.thumb == "" {
		return nil
	}
	s, _, err := storage.SettingsByName(v, c.Req.App.Number, c.Type.Collection)
	if err != nil {
		return err
	}
	if !slices.Contains(s.Model.Thumbnails, o.thumb) {
		return fault.New(fault.IllegalArgument, "thumbnail size %s must be listed in the setting thumbnails of collection %s (allowed: %v)", o.thumb, c.Type.Collection, s.Model.Thumbnails)
	}
	return nil
}

// ServeURL implements entities.Blobs.
func (f *Files) ServeURL(c *entities.Call, name string) (*wire.Response, error) {
	// A link in an uploaded document must not reveal a signature or an access token to its target.
	c.Req.SetResponseHeader("Referrer-Policy", "no-referrer")
	o, err := f.parseOptions(c.Req)
	if err != nil {
		return nil, err
	}
	// A file can be replaced after its entity has been read, especially while a thumbnail waits for
	// memory. Reading the entity again also authorizes the new version, or rejects a signed URL.
	var missing entity.ID
	var notFound error
	for range maxFileAttempts {
		file, err := f.findByURL(c, name, o)
		if err != nil {
			return nil, err
		}
		if file.id == missing { // The file was not replaced, so its object is lost.
			return nil, notFound
		}
		var resp *wire.Response
		switch {
		case o.thumb != "":
			resp, err = f.sendThumbnail(c.Req, file, o.size)
		case f.mayRedirect(c.Req, &file):
			resp, err = f.redirect(c.Req, &file)
		default:
			resp, err = f.store.send(c.Req, c.Req.App.Number, &file)
		}
		if !fault.Is(err, fault.EntityNotFound) {
			return resp, err
		}
		missing, notFound = file.id, err
	}
	return nil, fault.New(fault.Overloaded, "file was replaced repeatedly while it was being read; retry later")
}

// findByURL authorizes the request for a file URL, and returns the current version of its file.
func (f *Files) findByURL(c *entities.Call, name string, o urlOptions) (file storedFile, err error) {
	find := func(v *storage.View, e *entity.Entity) (err error) {
		if file, err = findFile(v, c.Req, e); err != nil {
			return err
		}
		return o.checkSize(c, v)
	}
	if c.Req.HasQuery(signatureParam) {
		var remaining time.Duration
		remaining, err = f.readSigned(c, name, o, find)
		file.lifetime = remaining
		file.cacheControl = fmt.Sprintf("private, max-age=%d, immutable", remaining/time.Second)
	} else {
		err = c.ReadAuthorized(find)
		file.lifetime = publicLifetime
		file.cacheControl = revalidatePrivately
		file.public = c.Req.IsPublic() && o.version != "" && o.version == file.checksum
	}
	if file.public {
		file.cacheControl = fmt.Sprintf("public, max-age=%d, immutable", publicLifetime/time.Second)
	}
	file.attachment = o.download
	return file, err
}

// Routes documents file URLs, which are operations of the data route.
func Routes() []route.Route {
	return route.DataOperations([]route.Route{{
		Pattern: "GET " + entities.EntityPath + "/_file", Aliases: []string{entities.EntityPath + "/_file/{filename}"},
		Flags: route.Download,
		Doc: "Downloads an entity's file or a thumbnail of it, regardless of the `Accept` header. Requires the permission to read the " +
			"entity, or a signature. With `--asset-s3-redirect`, a request without credentials for audio or video gets status 307 " +
			"and a temporary URL of the object store.",
		Placeholders: map[string]string{"filename": "any file name; it does not select the file"},
		Params:       fileParams{}, Response: route.Media("*/*"),
	}, {
		Pattern: "GET " + entities.CollectionPath + "/_fileurls",
		Doc: "Returns short-lived signed URLs for the files of up to 100 entities. Each element of `files` has either a URL or an " +
			"error, and requires the permission to read its entity.",
		Params: signParams{}, Response: signedURLList{},
	}})
}

package assets

import (
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// redirectedTypes lists the media types that a client may download from the object store. Browsers
// never run them as scripts or pages, so they are safe without the headers of [withMetadata].
var redirectedTypes = []string{
	"video/mp4", "video/quicktime", "video/webm", "audio/mp4", "audio/mpeg", "audio/ogg", "audio/webm",
}

// mayRedirect reports whether the request for an original file is redirected to the object store.
// A request with credentials never is, because some clients would send them to the object store.
func (f *Files) mayRedirect(req *wire.Request, file *storedFile) bool {
	inObjectStore := file.blob.Object != "" && f.store.objects != nil
	if !f.redirects || !inObjectStore || !slices.Contains(redirectedTypes, file.mediaType) {
		return false
	}
	// A presigned URL is valid only for GET, and for whole seconds.
	return req.IsPublic() && !req.Head() && file.lifetime >= time.Second
}

// redirect responds with a presigned URL of the file's object.
func (f *Files) redirect(req *wire.Request, file *storedFile) (*wire.Response, error) {
	location, err := f.store.objects.PresignGet(req.Context(), file.blob.Object, file.lifetime, url.Values{
		"response-content-type":        {file.mediaType},
		"response-content-disposition": {contentDisposition(file.attachment, file.name)},
		"response-cache-control":       {revalidatePrivately},
		// SeaweedFS would otherwise repeat the encoding of the upload, which clients cannot decode.
		"response-content-encoding": {"identity"},
	})
	if err != nil {
		return nil, fmt.Errorf("presign object %s: %w", file.blob.Object, err)
	}
	f.redirected.Inc()
	req.NoStore()
	return wire.Redirect(location), nil
}

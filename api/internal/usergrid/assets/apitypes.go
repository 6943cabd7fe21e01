package assets

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
)

// This file declares the parameters, requests and responses of the package's routes.

type urlParams struct {
	Thumb    string `json:"thumb,omitempty" doc:"thumbnail size that the collection allows: WxH crops and WxHf fits"`
	Download bool   `json:"download,omitempty" doc:"make browsers save the file instead of displaying it"`
}

type fileParams struct {
	urlParams
	route.DownloadParams
	Version   string `json:"v,omitempty" doc:"checksum of the file; if it is current, shared caches may store the response to a guest for an hour"`
	Signature string `json:"signature,omitempty" doc:"signature of a signed URL"`
}

type signParams struct {
	urlParams
	entities.StrictParams
	Entity []string `json:"entity" example:"milk" doc:"UUIDs or names of the entities"`
	TTL    int      `json:"ttl,omitempty" doc:"maximum lifetime of the URLs in seconds, up to 86400"`
}

type signedURLList struct {
	route.Entities
	Files []signedURL `json:"files" doc:"one result for each entity"`
}

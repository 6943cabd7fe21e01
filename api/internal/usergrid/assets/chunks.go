package assets

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// chunkFields lists the names with which upload widgets number the chunks of a file. Only a pair
// counts, because a single name such as "chunks" can be an ordinary property.
var chunkFields = []struct{ index, count string }{
	{"dzchunkindex", "dztotalchunkcount"},            // Dropzone
	{"chunk", "chunks"},                              // Plupload, WebUploader
	{"resumableChunkNumber", "resumableTotalChunks"}, // Resumable.js
	{"flowChunkNumber", "flowTotalChunks"},           // Flow.js
	{"qqpartindex", "qqtotalparts"},                  // Fine Uploader
	{"chunkNumber", "totalChunks"},                   // simple-uploader.js
	{"chunkIndex", "totalChunks"},                    // hand-written uploaders
	{"chunkIndex", "chunkCount"},                     // bootstrap-fileinput
	{"chunk-index", "total-chunk"},                   // Syncfusion
}

// rejectChunk returns an IllegalArgument error if the query string or the form declares that the
// upload is one of several chunks, each of which would replace the file. form may be nil.
func rejectChunk(req *wire.Request, form *Form) error {
	valuesOf := func(name string) []string {
		values := slices.Clone(req.QueryAll(name))
		if form == nil {
			return values
		}
		for _, p := range form.Properties {
			if strings.EqualFold(p.Name, name) {
				values = append(values, p.Value)
			}
		}
		return values
	}
	for _, fields := range chunkFields {
		if len(valuesOf(fields.index)) > 0 && slices.ContainsFunc(valuesOf(fields.count), exceedsOne) {
			return fault.New(fault.IllegalArgument, "%s must be 1, because this request does not join chunks; turn off chunking, or use a resumable upload with the tus protocol (nothing was changed)", fields.count)
		}
	}
	return nil
}

func exceedsOne(number string) bool {
	n, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	return err == nil && n > 1
}

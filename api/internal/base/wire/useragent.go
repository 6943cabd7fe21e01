package wire

import (
	"context"
	"strings"
	"unicode"

	"github.com/trellisdb/trellis/storage/entity"
)

// UserAgentOf returns the User-Agent header of the request that ctx belongs to, or "" if there is
// none. The result has only printable characters and at most [entity.MaxUserAgent] bytes. It must
// be called from the request's handler.
func UserAgentOf(ctx context.Context) string {
	r := RequestIn(ctx)
	if r == nil {
		return ""
	}
	header := r.fh.Request.Header.UserAgent()
	return strings.Map(func(c rune) rune {
		if c == unicode.ReplacementChar || !unicode.IsPrint(c) {
			return -1
		}
		return c
	}, string(header[:min(len(header), entity.MaxUserAgent)]))
}

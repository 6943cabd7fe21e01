package pages

import (
	"mime"
	"strconv"
	"strings"
)

// WantsHTML reports whether an Accept header explicitly lists HTML, as browsers do, and does not
// give JSON a higher quality value. Wildcards such as "*/*" do not count, so SDKs and curl receive
// JSON.
func WantsHTML(accept string) bool {
	html, json := 0.0, 0.0
	for item := range strings.SplitSeq(accept, ",") {
		kind, params, err := mime.ParseMediaType(item)
		if err != nil {
			continue
		}
		quality := 1.0
		if q, ok := params["q"]; ok {
			if quality, err = strconv.ParseFloat(q, 64); err != nil || !(quality >= 0 && quality <= 1) {
				continue
			}
		}
		switch kind {
		case "text/html", "application/xhtml+xml":
			html = max(html, quality)
		case "application/json":
			json = max(json, quality)
		}
	}
	return html > 0 && html >= json
}

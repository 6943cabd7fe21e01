package pages

import (
	"encoding/hex"
	"math"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// WithBranding returns a Site whose pages have the branding b, which must have been validated. The
// Site calls selectLocale for each page that it renders.
func (s *Site) WithBranding(b wire.Branding, selectLocale func() locale.Locale) *Site {
	branded := *s
	branded.branding = b
	branded.locale = selectLocale
	return &branded
}

// ButtonText returns black or white, whichever has the higher contrast with the application's
// color. The contrast ratio is at least 4.5:1 for every color (WCAG 2.2, criterion 1.4.3).
func (d templateData) ButtonText() string {
	var rgb [3]byte
	decoded, _ := hex.DecodeString(strings.TrimPrefix(d.Branding.Color, "#")) // The color has been validated.
	copy(rgb[:], decoded)
	luminance := 0.2126*linear(rgb[0]) + 0.7152*linear(rgb[1]) + 0.0722*linear(rgb[2])
	onBlack := (luminance + 0.05) / 0.05
	onWhite := 1.05 / (luminance + 0.05)
	if onBlack > onWhite {
		return "#000000"
	}
	return "#ffffff"
}

// linear converts an sRGB channel to linear light.
func linear(channel byte) float64 {
	c := float64(channel) / 255
	if c <= 0.04045 {
		return c / 12.92
	}
	return math.Pow((c+0.055)/1.055, 2.4)
}

package imageinfo

import (
	"bytes"
	"encoding/binary"
)

const (
	exifPrefix     = "Exif\x00\x00"
	orientationTag = 0x0112
	exifEntryBytes = 12
)

// Orientation returns the value of the orientation tag in the first directory of EXIF data. It
// returns 0 if the tag is missing or the data is malformed. Browsers display such an image, and one
// with a value above 8, as it is stored.
func Orientation(exif []byte) uint16 {
	exif = bytes.TrimPrefix(exif, []byte(exifPrefix))
	var order binary.ByteOrder
	switch {
	case len(exif) < 8:
		return 0
	case hasPrefix(exif, "II*\x00"):
		order = binary.LittleEndian
	case hasPrefix(exif, "MM\x00*"):
		order = binary.BigEndian
	default:
		return 0
	}
	start := int64(order.Uint32(exif[4:]))
	if start+2 > int64(len(exif)) {
		return 0
	}
	entries := exif[start+2:]
	for n := order.Uint16(exif[start:]); n > 0 && len(entries) >= exifEntryBytes; n, entries = n-1, entries[exifEntryBytes:] {
		if order.Uint16(entries) == orientationTag {
			return order.Uint16(entries[8:])
		}
	}
	return 0
}

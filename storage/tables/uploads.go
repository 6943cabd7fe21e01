package tables

import "github.com/trellisdb/trellis/storage/entity"

// The values of [ClientUploads].
const (
	UploadUnfinished byte = 0
	UploadFinished   byte = 1
	UploadRemoved    byte = 2
)

// UploadState returns the value of [ClientUploads] for an upload.
func UploadState(u *entity.Upload) byte {
	switch {
	case u.Removed:
		return UploadRemoved
	case u.IsFinished():
		return UploadFinished
	}
	return UploadUnfinished
}

// FirstUpload returns the position of the application's upload that expires first. It returns false
// if there are no uploads.
func FirstUpload(r Scanner, app entity.AppID) (first entity.UploadPosition, found bool, err error) {
	err = Scan(r, UploadOrder.In(app), entity.UploadPosition{}, func(p entity.UploadPosition, _ struct{}) (bool, error) {
		first, found = p, true
		return false, nil
	})
	return first, found, err
}

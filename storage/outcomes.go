package storage

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ReadDetails returns the details of a command's outcome, which are empty if none are stored.
func ReadDetails(r tables.Reader, app entity.AppID, request [16]byte) (entity.Details, error) {
	head, found, err := tables.DetailsHead.In(app).Get(r)
	if err != nil {
		return entity.Details{}, err
	}
	if !found {
		return entity.Details{}, nil
	}
	details, found, err := tables.Details.In(app).Of(head.Generation).Get(r, request)
	if err != nil {
		return details, err
	}
	if !found {
		details, _, err = tables.Details.In(app).Of(head.Generation-1).Get(r, request)
	}
	return details, err
}

package verify

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// upload checks that a resumable upload is listed, will expire, and matches its blob.
func (c *checker) upload(k []byte, id entity.ID, u *entity.Upload) error {
	ordered, err := tables.UploadOrder.In(c.app).Has(c.view, u.Position(id))
	if err := c.require(ordered, err, k, "upload %s is missing from the expiry order", id); err != nil {
		return err
	}
	listed, err := tables.ClientUploads.In(c.app).Of(u.Client).Has(c.view, u.Position(id))
	if err := c.require(listed, err, k, "upload %s is missing from the uploads of its client", id); err != nil {
		return err
	}
	expires, err := tables.Tasks.Has(c.view, entity.ExpireUploadsTask(c.app))
	if err := c.require(expires, err, k, "upload %s has no expiry task", id); err != nil {
		return err
	}
	if u.IsFinished() || u.Removed {
		return nil
	}
	b, _, err := tables.Blobs.In(c.app).Get(c.view, id)
	matches := b.State == entity.BlobUploading && b.Size == u.Offset && b.Object == u.Object && b.Written == b.Chunks()
	return c.require(matches, err, k, "unfinished upload %s does not match its blob", id)
}

// uploadBlob checks that a blob in the state [entity.BlobUploading] has an unfinished upload.
func (c *checker) uploadBlob(k []byte, id entity.ID) error {
	u, found, err := tables.Uploads.In(c.app).Get(c.view, id)
	return c.require(found && tables.UploadState(&u) == tables.UploadUnfinished, err, k, "blob %s does not belong to an unfinished upload", id)
}

func (c *checker) uploadOrder(k []byte, p entity.UploadPosition, _ *struct{}) error {
	u, found, err := tables.Uploads.In(c.app).Get(c.view, p.ID)
	return c.require(found && u.Position(p.ID) == p, err, k, "expiry entry does not match upload %s", p.ID)
}

func (c *checker) clientUpload(k []byte, client entity.ID, p entity.UploadPosition, state *byte) error {
	u, found, err := tables.Uploads.In(c.app).Get(c.view, p.ID)
	matches := found && u.Client == client && u.Position(p.ID) == p && tables.UploadState(&u) == *state
	return c.require(matches, err, k, "client entry does not match upload %s", p.ID)
}

func (c *checker) uploadPart(k []byte, id entity.ID, number uint32, _ *string) error {
	u, _, err := tables.Uploads.In(c.app).Get(c.view, id)
	return c.require(number >= 1 && number <= u.Parts, err, k, "upload %s does not have part %d", id, number)
}

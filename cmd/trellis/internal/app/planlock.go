package app

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

const (
	lockRenewInterval = 5 * time.Second // also the timeout for renewing or releasing the lock
	lockPollInterval  = 250 * time.Millisecond
	// lockWait exceeds the lifetime of a lock, so that the lock of a killed process expires in time.
	lockWait = 45 * time.Second
)

// hasStatus reports whether err is an error response with the given status.
func hasStatus(err error, status int) bool {
	rejected, ok := errors.AsType[*client.RequestError](err)
	return ok && rejected.Status == status
}

// isUnavailable is like [isTransient], but is false for an error that no request has caused.
func isUnavailable(err error) bool {
	return errors.As(err, new(*url.Error)) || errors.As(err, new(*client.RequestError)) && isTransient(err)
}

// isOutOfSpace reports whether a full disk or a quota caused err.
func isOutOfSpace(err error) bool {
	rejected, ok := errors.AsType[*client.RequestError](err)
	return ok && (rejected.Code == "disk_full" || rejected.Code == "quota_exceeded")
}

// withLock calls f while it holds the application's deployment lock. It cancels the context of f if
// the lock is lost.
func (d *deployment) withLock(parent context.Context, f func(context.Context) error) error {
	path := d.AppPath("/deploy-lock?id=" + rand.Text())
	defer func() {
		// A failed request may have acquired the lock. If the release fails, the lock expires.
		_ = d.Exchange(context.WithoutCancel(parent), lockRenewInterval, http.MethodDelete, path, nil, nil)
	}()
	err := d.Do(parent, http.MethodPut, path, nil)
	if hasStatus(err, http.StatusConflict) {
		fmt.Fprintln(d.cmd.ErrOrStderr(), "Waiting for another deployment to finish")
	}
	for start := time.Now(); hasStatus(err, http.StatusConflict) && time.Since(start) < lockWait && waitFor(parent, lockPollInterval); {
		err = d.Do(parent, http.MethodPut, path, nil)
	}
	if isOutOfSpace(err) { // The deployment may be the way to free space.
		d.warn("continuing without the deployment lock: " + err.Error())
		return f(parent)
	}
	if err != nil {
		return err
	}
	var renewer sync.WaitGroup
	defer renewer.Wait()
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	api := d.Client
	renewer.Go(func() {
		for waitFor(ctx, lockRenewInterval) {
			if err := api.DoWithTimeout(ctx, lockRenewInterval, http.MethodPut, path+"&renew=true", nil, nil); hasStatus(err, http.StatusConflict) {
				cancel(fmt.Errorf("lost the deployment lock: %w", err))
			}
		}
	})
	return f(ctx)
}

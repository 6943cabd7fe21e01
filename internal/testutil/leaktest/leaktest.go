// Package leaktest fails a test binary that leaves goroutines running.
package leaktest

import (
	"fmt"
	"os"
	"time"

	"go.uber.org/goleak"
)

// gracePeriod is the maximum time that Exit waits for goroutines to finish. Some libraries do not
// wait for their goroutines at shutdown: a memberlist probe, for example, can run for several more
// seconds.
const gracePeriod = time.Minute

// ignored lists the goroutines that are not reported as leaks. They are background goroutines of
// fasthttp that keep running after their server or client has stopped.
var ignored = []goleak.Option{
	goleak.IgnoreAnyFunction("github.com/valyala/fasthttp.updateServerDate.func1"),
	goleak.IgnoreAnyFunction("github.com/valyala/fasthttp.updateServerDate.func1.1"),
	goleak.IgnoreAnyFunction("github.com/valyala/fasthttp.(*workerPool).Start.func2"),
	goleak.IgnoreAnyFunction("github.com/valyala/fasthttp.(*HostClient).connsCleaner"),
	goleak.IgnoreAnyFunction("github.com/valyala/fasthttp/stackless.funcWorker"),
	// The ACME test server cannot be stopped.
	goleak.IgnoreAnyFunction("github.com/letsencrypt/pebble/v2/va.VAImpl.processTasks"),
}

// Exit exits the process with the given code, which is the result of [testing.M.Run]. If the tests
// passed but goroutines are still running a minute later, it prints their stacks and exits with
// code 1 instead. Call it at the end of TestMain.
func Exit(code int) {
	for deadline := time.Now().Add(gracePeriod); code == 0; {
		err := goleak.Find(ignored...) // The loop needs no sleep, because Find itself retries for about half a second.
		if err == nil {
			break
		}
		if time.Now().After(deadline) {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// Package providertest provides fake push services and a conformance test suite for senders.
//
// The fake services listen on loopback with TLS and implement the real protocols: APNs over HTTP/2
// with provider tokens or client certificates, Google's token endpoint and FCM v1, the WNS token
// endpoint and channels, and a Web Push service that decrypts the messages it receives. They
// validate every request and reject the same requests as the real services. A request that no
// correct client would send is recorded as a protocol violation, which fails the test during
// cleanup unless the test has called TakeViolations.
//
// Use the On method of a service to script its responses for a device. [Start] starts all services,
// and [Services.Config] returns a provider configuration that uses them.
package providertest

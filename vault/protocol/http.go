package protocol

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
)

// Version is the highest protocol version that this server supports. The messages on a path never change, so any new
// message, item or part requires a path with the next version.
const Version = 4

// ResetVersion is the first [Version] in which a server accepts a reset from an owner who is no longer admitted.
const ResetVersion = 4

// QuorumVersion is the first [Version] in which a server answers a guess only after a quorum has counted it.
const QuorumVersion = 3

// The paths of a server. Each takes one encoded message by POST and answers with one, or with a [Refusal] and the
// status 409 (Conflict).
const (
	PathRead   = "/v1/read"   // ReadRequest -> ReadResponse
	PathPut    = "/v1/put"    // PutBatch -> State
	PathKey    = "/v1/key"    // KeyRequest -> KeyResponse
	PathGuess  = "/v1/guess"  // Guess -> Evaluation
	PathGossip = "/v1/gossip" // GossipRequest -> GossipResponse
	PathPair   = "/v1/pair"   // PairRequest -> PairResponse

	PathCoverage = "/v2/coverage" // CoverageRequest -> Coverage
	PathCount    = "/v3/count"    // Guess -> Counted
)

// KeyExchange is the only TLS key exchange that vaults allow. It is post-quantum, so that recorded traffic stays
// private.
const KeyExchange = tls.X25519MLKEM768

// ServerTLS returns a client TLS configuration that pins the server's key and ignores host names and certificate
// authorities. A nil key accepts any server, in which case the caller must verify every response.
func ServerTLS(key *ServerID) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		CurvePreferences:   []tls.CurveID{KeyExchange},
		InsecureSkipVerify: true, // VerifyConnection compares the key instead
		VerifyConnection: func(s tls.ConnectionState) error {
			if key != nil && PeerID(&s) != *key {
				return errors.New("another server has this address")
			}
			return nil
		},
	}
}

// KeyHash returns a server's ID, given the SubjectPublicKeyInfo of its certificate.
func KeyHash(info []byte) ServerID { return sha256.Sum256(info) }

// PeerID returns the id of the other side of a connection, or zero if it has shown no certificate.
func PeerID(s *tls.ConnectionState) (id ServerID) {
	if len(s.PeerCertificates) > 0 {
		id = KeyHash(s.PeerCertificates[0].RawSubjectPublicKeyInfo)
	}
	return id
}

// DefaultPort is used for addresses without a port.
const DefaultPort = "8470"

// HostPort returns address as host:port, adding [DefaultPort] if needed. It rejects addresses that are too long or
// contain characters that could change the meaning of a URL or a card.
func HostPort(address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	lacksPort := err != nil
	if lacksPort {
		host = strings.Trim(address, "[]")
		port = DefaultPort
	}

	// Without a port, only an IPv6 address may contain colons.
	strayColons := lacksPort && strings.Contains(host, ":") && net.ParseIP(host) == nil
	badText := len(address) > maxAddress || unprintable.MatchString(address) || strings.ContainsAny(address, "/@ #?%,")
	if host == "" || port == "" || strayColons || badText {
		return "", fmt.Errorf("%q is not the address of a server", address)
	}
	return net.JoinHostPort(host, port), nil
}

// maxAddress is the size of the longest address in bytes.
const maxAddress = 100

// Call sends a message to a server and decodes the answer. A [Refusal] is returned as an error.
func Call(ctx context.Context, c *http.Client, address, path string, request, response any) error {
	answer, err := Send(ctx, c, address, path, Encode(request))
	if err != nil {
		return err
	}
	return Decode(answer, response)
}

// Send is like [Call], but takes and returns encoded messages.
func Send(ctx context.Context, c *http.Client, address, path string, request []byte) ([]byte, error) {
	host, err := HostPort(address)
	if err != nil {
		return nil, err
	}

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+host+path, bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/cbor")

	resp, err := c.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, MaxMessage+1))
	if err != nil {
		return nil, err
	}

	switch resp.StatusCode {
	case http.StatusOK:
		// A server sends no body if it believes that the client has left.
		if len(body) == 0 {
			return nil, fmt.Errorf("%s returned an empty answer", host)
		}
		return body, nil
	case http.StatusConflict:
		var refusal Refusal
		if err := Decode(body, &refusal); err != nil {
			return nil, err
		}
		return nil, &refusal
	}
	return nil, fmt.Errorf("%s returned status %d", host, resp.StatusCode)
}

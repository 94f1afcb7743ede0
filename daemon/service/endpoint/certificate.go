package endpoint

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/secret"
	"coffer/internal/textfile"
)

// maxExpiryWarning is how long before a certificate expires the user is warned. A short-lived one gets a quarter of its
// lifetime instead, since ACME clients and cert-manager renew it when a third is left.
const maxExpiryWarning = 14 * 24 * time.Hour

// certificate is the TLS certificate of the gateway.
type certificate struct {
	tls.Certificate
	file      string
	host      string    // a name or IP address that it covers; "" if there is none
	notBefore time.Time // the latest in the chain
	notAfter  time.Time // the earliest in the chain
}

// readCertificate reads the certificate and its private key. It returns nil if the settings name none.
func readCertificate(c config.S3) (*certificate, error) {
	if c.TLSCert == "" {
		return nil, nil
	}
	key, err := secret.Read(c.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("private key of the gateway's certificate: %w", err)
	}
	text, err := textfile.Read(c.TLSCert)
	if err != nil {
		return nil, fmt.Errorf("certificate of the gateway: %w", err)
	}
	pair, err := tls.X509KeyPair(text, []byte(key))
	if err != nil {
		return nil, fmt.Errorf("certificate of the gateway, %s with %s: %w", c.TLSCert, c.TLSKey, err)
	}
	chain, err := x509.ParseCertificates(slices.Concat(pair.Certificate...))
	if err != nil {
		return nil, fmt.Errorf("certificate of the gateway, %s: %w", c.TLSCert, err)
	}

	firstToEnd := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	lastToStart := slices.MaxFunc(chain, func(a, b *x509.Certificate) int { return a.NotBefore.Compare(b.NotBefore) })
	return &certificate{
		Certificate: pair, file: c.TLSCert, host: coveredHost(c, chain[0]),
		notBefore: lastToStart.NotBefore, notAfter: firstToEnd.NotAfter,
	}, nil
}

// coveredHost returns the host at which clients can best verify leaf, or "". It prefers the hosts that the settings mention,
// because those are known to lead to the gateway.
func coveredHost(c config.S3, leaf *x509.Certificate) string {
	candidates := []string{hostOf(c)}
	if net.ParseIP(hostOf(c)).IsLoopback() {
		candidates = append(candidates, "localhost")
	}
	candidates = append(candidates, c.Domain)
	candidates = append(candidates, leaf.DNSNames...)
	for _, ip := range leaf.IPAddresses {
		candidates = append(candidates, ip.String())
	}

	for _, host := range candidates {
		isSingle := host != "" && !strings.Contains(host, "*") && !net.ParseIP(host).IsUnspecified()
		if isSingle && leaf.VerifyHostname(host) == nil {
			return host
		}
	}
	return ""
}

// clientURL returns the address to give to clients. cert may be nil.
func clientURL(c config.S3, cert *certificate) string {
	if cert == nil || cert.host == "" {
		return c.URL()
	}
	_, port, _ := net.SplitHostPort(c.Listen) // the settings are checked
	return "https://" + net.JoinHostPort(cert.host, port)
}

// ClientURL returns the address to give to S3 clients, whose host the gateway's certificate covers. Without a usable
// certificate, it returns [config.S3.URL]; [CheckCertificate] says what is wrong.
func ClientURL(c config.S3) string {
	cert, err := readCertificate(c)
	if err != nil {
		return c.URL()
	}
	return clientURL(c, cert)
}

// CheckCertificate returns the problems of the certificate that the settings name, if the gateway is on and has one.
func CheckCertificate(c config.S3) (found problem.List) {
	if c.Listen == "" {
		return nil
	}
	cert, err := readCertificate(c)
	if err != nil {
		found.Fail(problem.Certificate, err, advice.Do("Correct tls_cert and tls_key", action.EditSettings))
		return found
	}
	return cert.problems(time.Now())
}

// failure says why clients reject c, or returns "" if they do not. c may be nil.
func (c *certificate) failure(now time.Time) string {
	switch {
	case c == nil:
		return ""
	case now.After(c.notAfter):
		return "its certificate expired " + dateOf(c.notAfter, now)
	case now.Before(c.notBefore):
		return "its certificate is not valid until " + human.Until(c.notBefore, now)
	}
	return ""
}

// dateOf formats t so that it can follow a verb, as in "today 09:12" or "on 3 December 14:02".
func dateOf(t, now time.Time) string {
	text := human.When(t, now)
	if strings.HasPrefix(text, "today") || strings.HasPrefix(text, "yesterday") {
		return text
	}
	return "on " + text
}

// problems reports that clients reject c, or soon will. c may be nil.
func (c *certificate) problems(now time.Time) (found problem.List) {
	if c == nil {
		return nil
	}

	renew := advice.Say(fmt.Sprintf("Renew %s. The service loads the new file by itself.", c.file))
	if reason := c.failure(now); reason != "" {
		p := problem.Problem{
			ID: "certificate:invalid", Kind: problem.Certificate, Hint: renew,
			Anonymized: "the S3 gateway's certificate is not valid",
		}
		return problem.List{p.WithReason("The S3 gateway is not working", reason)}
	}

	if c.notAfter.Sub(now) < min(maxExpiryWarning, c.notAfter.Sub(c.notBefore)/4) {
		found = append(found, problem.Problem{
			ID: "certificate:expiring", Kind: problem.Certificate, Severity: problem.Warning, Hint: renew,
			Anonymized: "the S3 gateway's certificate expires soon",
			Text:       fmt.Sprintf("The S3 gateway's certificate expires %s.", dateOf(c.notAfter, now)),
		})
	}
	if c.host == "" {
		found = append(found, problem.Problem{
			ID: "certificate:name", Kind: problem.Certificate, Severity: problem.Warning,
			Anonymized: "the S3 gateway's certificate covers no known address",
			Text:       "The S3 gateway's certificate covers no address that coffer could give to clients.",
			Hint: advice.Say("A certificate needs a subject alternative name.").
				Do("If that has a wildcard, set domain under [s3] to a name that matches", action.EditSettings),
		})
	}
	return found
}

// status describes c for the status. It returns nil if c is nil.
func (c *certificate) status() *daemon.EndpointCertificate {
	if c == nil {
		return nil
	}
	return &daemon.EndpointCertificate{Host: c.host, Expires: c.notAfter}
}

package notify

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/wneessen/go-mail"

	"coffer/internal/config"
)

// sendMail sends a message as one mail to all recipients. If another attempt would not help, the error is a
// [permanentError].
func sendMail(ctx context.Context, n *config.Notify, f *secretCache, m Message) error {
	c := &n.Mail
	msg := mail.NewMsg()
	if err := errors.Join(msg.From(c.From), msg.To(c.To...)); err != nil {
		return &permanentError{fmt.Errorf("addressing an email: %w", err)}
	}
	msg.Subject(m.subject())
	msg.SetDate()

	// The default ID contains the host name, which the provider should not learn.
	sender := msg.GetFrom()[0].Address
	msg.SetMessageIDWithValue(rand.Text() + sender[strings.LastIndexByte(sender, '@'):])
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.Text+"\n")

	server, err := mailClient(c, f)
	if err != nil {
		return err
	}
	if err := server.DialAndSendWithContext(ctx, msg); err != nil {
		err = fmt.Errorf("sending mail via %s: %w", c.Server, err)
		if sent, ok := errors.AsType[*mail.SendError](err); ok && !sent.IsTemp() {
			return &permanentError{err}
		}
		return err
	}
	return nil
}

// mailClient returns a client that always uses TLS.
func mailClient(c *config.NotifyMail, f *secretCache) (*mail.Client, error) {
	host, text, err := net.SplitHostPort(c.Server)
	if err != nil {
		return nil, &permanentError{fmt.Errorf("mail server %q: %w", c.Server, err)}
	}
	port, err := strconv.Atoi(text)
	if err != nil {
		return nil, &permanentError{fmt.Errorf("mail server %q: %w", c.Server, err)}
	}

	authorities, err := f.rootCAs(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("mail server CA certificates: %w", err)
	}

	conf := &tls.Config{ServerName: host, MinVersion: tls.VersionTLS12, RootCAs: authorities}
	options := []mail.Option{
		mail.WithPort(port),
		mail.WithTimeout(timeout),
		mail.WithTLSConfig(conf),
		mail.WithTLSPolicy(mail.TLSMandatory),
		mail.WithHELO("localhost"),
	}
	if c.TLS == "tls" {
		options = append(options, mail.WithSSL())
	}
	if c.User != "" {
		password, err := f.password(c.PasswordFile)
		if err != nil {
			return nil, fmt.Errorf("reading the mail password: %w", err)
		}
		options = append(options, mail.WithSMTPAuth(mail.SMTPAuthAutoDiscover))
		options = append(options, mail.WithUsername(c.User), mail.WithPassword(password))
	}

	client, err := mail.NewClient(host, options...)
	if err != nil {
		return nil, &permanentError{fmt.Errorf("mail server %s: %w", c.Server, err)}
	}
	return client, nil
}

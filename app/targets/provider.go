package targets

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"coffer/app/op"
	"coffer/internal/ask"
)

// provider is a well-known S3 service. The facts come from each provider's documentation as of 2026.
type provider struct {
	name string
	host string // "*" stands for the part that differs between customers

	part, example string // what the provider calls that part, and one of its values
	help          string // where to find that part and the keys
}

var providers = []provider{
	{
		name: "Amazon S3", host: "s3.*.amazonaws.com", part: "Region", example: "eu-central-1",
		help: `The list of buckets shows the region. To create the keys, open a user in IAM, and then "Security credentials".`,
	},
	{
		name: "Backblaze B2", host: "s3.*.backblazeb2.com", part: "Endpoint", example: "s3.eu-central-003.backblazeb2.com",
		help: `The page "Buckets" shows the endpoint. Add a key under "Application Keys", because the master key does not work. ` +
			`Its keyID is the access key, and its applicationKey is the secret key.`,
	},
	{
		name: "Cloudflare R2", host: "*.r2.cloudflarestorage.com", part: "Account ID", example: "0123456789abcdef0123456789abcdef",
		help: `The overview of R2 shows your account ID and leads to the API tokens. Create one with "Object Read & Write" to get the keys.`,
	},
	{
		name: "Hetzner", host: "*.your-objectstorage.com", part: "Location", example: "fsn1",
		help: `The bucket's address shows the location. To generate the keys, open "Security" in your project, and then "S3 credentials".`,
	},
	{
		name: "Wasabi", host: "s3.*.wasabisys.com", part: "Region", example: "eu-central-2",
		help: `The list of buckets shows the region. Create the keys under "Access Keys".`,
	},
}

// hostPart matches the variable part of a host name, which ends in ".eu" for R2's buckets in the EU. It leaves out every
// character that could lead the keys to another host.
const hostPart = `([a-z0-9-]+(?:\.eu)?)`

// endpoint returns the address of the service, given the variable part of its host name, or the address of the service or
// of a bucket. Providers show the latter with the bucket in the host name, where it must not stay.
func (p provider) endpoint(typed string) (string, error) {
	prefix, suffix, _ := strings.Cut(p.host, "*")
	host, _, _ := strings.Cut(strings.TrimPrefix(strings.ToLower(typed), "https://"), "/")
	if !strings.Contains(host, ".") {
		host = prefix + host + suffix
	}

	service := regexp.MustCompile(`(?:^|\.)` + regexp.QuoteMeta(prefix) + hostPart + regexp.QuoteMeta(suffix) + `$`)
	match := service.FindStringSubmatch(host)
	if match == nil {
		return "", fmt.Errorf("this should look like %s", p.example)
	}
	return "https://" + prefix + match[1] + suffix, nil
}

// askProvider asks who provides the user's online storage, and then for a bucket there, until accept succeeds.
func (c Connector) askProvider(ctx context.Context, s *op.Session, accept Accept) error {
	var chosen string
	choose := func(ctx context.Context) (err error) {
		var choices []ask.Choice
		for _, p := range providers {
			choices = append(choices, ask.Choice{Value: p.name, Name: p.name, Icon: "cloud", Rare: true})
		}
		other := ask.Choice{Value: "other", Name: "Another provider, or an address", Icon: "server", Rare: true}
		chosen, err = s.Pick(ctx, "Who is your provider?", "You need an account and a private bucket there.", append(choices, other)...)
		return err
	}
	locate := func(ctx context.Context) error {
		for _, p := range providers {
			if p.name == chosen {
				return c.askBucketAt(ctx, s, p, accept)
			}
		}
		return c.askAddress(ctx, s, targetKinds[0], accept)
	}
	return ask.Steps(ctx, ask.Step{Run: choose}, ask.Step{Run: locate})
}

// askBucketAt asks for a bucket at p and its access key, until accept succeeds.
func (c Connector) askBucketAt(ctx context.Context, s *op.Session, p provider, accept Accept) error {
	checkPart := func(typed string) error {
		_, err := p.endpoint(typed)
		return err
	}
	fields := []ask.Field{
		{Label: "Name of the bucket", Example: "anna-backups", Check: op.Required},
		{Label: p.part, Example: p.example, Check: checkPart},
	}

	q := ask.Question{Title: p.name, Text: p.help, Fields: append(fields, accessKeyFields...), Button: "Use this bucket"}
	q.Check = func(answer ask.Answer) error {
		endpoint, err := p.endpoint(answer[1])
		if err != nil {
			return err
		}
		return c.acceptAddress(ctx, s, endpoint+"/"+answer[0], answer[2:], accept)
	}
	_, err := s.Ask(ctx, q)
	return err
}

package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/archive/storage"
	"sheepdog/sheep/base/units"
)

// archiveOption returns --archive.
func archiveOption() option {
	return valued("", "archive", "use this archive: a directory, FILE.zip,\nor s3://BUCKET[/PREFIX]", func(o *options, s string) error {
		if o.farm.archive = s; s == "" {
			return fail(ExitFailure, "The name of the archive must not be empty")
		}
		return nil
	})
}

// openArchive opens the archive that the user has named. With create it makes a missing
// directory or file, but never a bucket. The caller closes the archive.
func (s *session) openArchive(ctx context.Context, location string, create bool) (*archive.Archive, error) {
	files, err := s.openStorage(location, create)
	if err != nil {
		return nil, err
	}
	return archive.Open(ctx, files)
}

func (s *session) openStorage(location string, create bool) (storage.Storage, error) {
	switch scheme, path, isURL := strings.Cut(location, "://"); {
	case isURL && scheme == "s3":
		client, err := s3Client(s.app.env.Getenv)
		if err != nil {
			return nil, err
		}
		bucket, prefix, _ := strings.Cut(path, "/")
		return storage.OpenBucket(client, bucket, prefix), nil
	case isURL:
		return nil, errors.New("name a bucket as s3://BUCKET[/PREFIX], and its server in AWS_ENDPOINT_URL")
	case strings.HasSuffix(location, ".zip"):
		return storage.OpenZip(location, create)
	}
	return storage.OpenDir(location, create)
}

// s3Client configures a client from the variables and the file that Amazon's tools use.
func s3Client(getenv func(string) string) (*minio.Client, error) {
	endpoint := cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com")
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || strings.Trim(u.Path, "/") != "" {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL is %q: it must be https://HOST[:PORT] or http://HOST[:PORT]", endpoint)
	}
	creds := credentials.NewFileAWSCredentials(getenv("AWS_SHARED_CREDENTIALS_FILE"), getenv("AWS_PROFILE"))
	if id := getenv("AWS_ACCESS_KEY_ID"); id != "" {
		creds = credentials.NewStaticV4(id, getenv("AWS_SECRET_ACCESS_KEY"), getenv("AWS_SESSION_TOKEN"))
	}
	if v, err := creds.GetWithContext(nil); err != nil || v.SecretAccessKey == "" {
		return nil, errors.New("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put them into ~/.aws/credentials")
	}
	return minio.New(u.Host, &minio.Options{
		Creds: creds, Secure: u.Scheme == "https", Region: cmp.Or(getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION")),
	})
}

// useArchive calls use with an open archive. Its failures name the archive.
func (s *session) useArchive(ctx context.Context, location string, create bool, use func(*archive.Archive) error) error {
	repo, err := s.openArchive(ctx, location, create)
	if err == nil {
		defer repo.Close()
		err = use(repo)
	}
	return archiveFailed(ctx, location, err)
}

// archiveFailed turns an error of an archive into a failure. err may be nil.
func archiveFailed(ctx context.Context, location string, err error) error {
	switch _, worded := errors.AsType[*failure](err); {
	case err == nil || worded:
		return err
	case ctx.Err() != nil:
		return interrupted()
	}
	return fail(ExitSystem, "%s: %v", location, err)
}

// An archiveBar is a progress bar that learns its total from the first report.
type archiveBar struct {
	s   *session
	bar *progress
}

func (b *archiveBar) report(done, total uint64) {
	if b.bar == nil {
		b.bar = b.s.newProgress(b.s.app.env.Stderr, b.s.transferBar(false), total, units.Human)
	}
	b.bar.set(done)
}

func (b *archiveBar) finish() { b.bar.finish() }

func (s *session) saveOptions(bar *archiveBar) archive.Options {
	return archive.Options{Full: s.opts.farm.full, Progress: bar.report}
}

// verifySaved checks all data of saved snapshots, with a progress bar.
func (s *session) verifySaved(ctx context.Context, saved *archive.Selection) error {
	bar := &archiveBar{s: s}
	defer bar.finish()
	return saved.Verify(ctx, bar.report)
}

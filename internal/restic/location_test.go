package restic

import (
	"strings"
	"testing"
)

func TestParseLocation(t *testing.T) {
	for location, want := range map[string]struct{ dir, address string }{
		"old":                                {dir: "old"},
		"s3":                                 {dir: "s3"},
		"/mnt/backup 12:30":                  {dir: "/mnt/backup 12:30"},
		`D:\restic`:                          {dir: `D:\restic`},
		"local:rest:old":                     {dir: "rest:old"},
		"s3:http://localhost:9000/old":       {address: "http://localhost:9000/old"},
		"s3:https://example.org/old/laptop":  {address: "https://example.org/old/laptop"},
		"s3:s3.amazonaws.com/old":            {address: "https://s3.amazonaws.com/old"},
		"s3://example.org/old":               {address: "https://example.org/old"},
		"https://example.org/old":            {address: "https://example.org/old"},
		"rclone:drive:old":                   {address: "rclone:drive:old"},
		"sftp:anna@nas:/srv/old":             {address: "sftp://anna@nas/srv/old"},
		"sftp:nas:old #1":                    {address: "sftp://nas/~/old%20%231"},
		"sftp:anna@example.org@nas:/srv/a@b": {address: "sftp://anna%40example.org@nas/srv/a@b"},
		"sftp://anna@[::1]:2222//srv/old":    {address: "sftp://anna@[::1]:2222/srv/old"},
		"sftp://nas/old":                     {address: "sftp://nas/~/old"},
		"sftp://nas/~/old":                   {address: "sftp://nas/~/old"},
	} {
		if dir, address, err := ParseLocation(location); err != nil || dir != want.dir || address != want.address {
			t.Errorf("%s: got %q, %q and %v, want %+v", location, dir, address, err, want)
		}
	}

	for _, location := range []string{
		"rest:https://anna:secret@example.org/", "b2:old:", "azure:old:/", "gs:old:/", "swift:old:/",
		"local:", "sftp:nas", "sftp::old", "sftp://nas", "sftp://anna:secret@nas:port/old",
	} {
		if _, _, err := ParseLocation(location); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s gives %v", location, err)
		}
	}
}

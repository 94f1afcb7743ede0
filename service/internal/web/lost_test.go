package web

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"
)

func TestButtonsOfLoss(t *testing.T) {
	s := emptySite(t)
	s.write("notes", "one")
	for i := range 12 {
		s.write(fmt.Sprintf("Photos/%d.jpg", i), fmt.Sprint("photo ", i))
	}
	s.backUp(time.Now())
	if err := os.RemoveAll(s.home("Photos")); err != nil {
		t.Fatal(err)
	}
	s.backUp(time.Now())

	s.set("loss")
	c := s.client(t)
	_, body := s.get(t, c, "/")
	if strings.Count(body, "Put them back") != 2 || strings.Count(body, "That was me") != 2 {
		t.Errorf("each of two losses needs both buttons:\n%s", body)
	}

	home := url.Values{"folder": {"~"}}
	if resp, body := s.post(t, c, "/lost", home); resp.StatusCode != http.StatusOK || !strings.Contains(body, "12 files are back") {
		t.Errorf("%s\n%s", resp.Status, body)
	}
	if got, err := os.ReadFile(s.home("Photos/3.jpg")); string(got) != "photo 3" {
		t.Errorf("got %q, %v", got, err)
	}

	s.post(t, c, "/accept", home)
	if !strings.Contains(s.state(), "accept ~") {
		t.Errorf("the service was asked for\n%s", s.state())
	}
}

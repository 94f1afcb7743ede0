package web

import (
	"fmt"
	"html/template"
	"strings"
)

// icons holds SVG line drawings on a 20x20 grid.
var icons = map[string]template.HTML{
	"activity": `<path d="M7.5 5.5h9M7.5 10h9M7.5 14.5h6M3.7 5.5h.2M3.7 10h.2M3.7 14.5h.2"/>`,
	"back":     `<path d="m12 5-5 5 5 5"/>`,
	"bucket":   `<ellipse cx="9.6" cy="5" rx="6.8" ry="2.2"/><path d="m2.8 5.2 1.9 10.1c.2 1.1 2.3 1.9 4.9 1.9s4.7-.8 4.9-1.9l1.9-10.1M9.6 10.3c2.6 1.8 6.6 3 7.9 2.3.7-.5.1-1.5-1.8-2.7"/>`,
	"busy":     `<path d="M16.7 10a6.7 6.7 0 1 1-2-4.8M16 2.6v3.5h-3.5"/>`,
	"card":     `<rect x="2.5" y="5" width="15" height="10" rx="1.8"/><path d="M5.8 8.8h8.4M5.8 11.7H10"/>`,
	"close":    `<path d="m5 5 10 10M15 5 5 15"/>`,
	"cloud":    `<path d="M5.8 15.4a3.8 3.8 0 0 1-.3-7.5A5 5 0 0 1 15 9.2a3.2 3.2 0 0 1-.4 6.2z"/>`,
	"computer": `<path d="M4.2 13V5.8c0-.8.5-1.3 1.3-1.3h9c.8 0 1.3.5 1.3 1.3V13zM2.2 15.7h15.6"/>`,
	"copies":   `<rect x="2.8" y="7" width="10.5" height="10" rx="2"/><path d="M6.7 4.3c.3-.8 1-1.3 1.9-1.3h6.6a2 2 0 0 1 2 2v6.2c0 .8-.5 1.5-1.2 1.8"/>`,
	"disk":     `<rect x="4" y="2.7" width="12" height="14.6" rx="2.4"/><circle cx="10" cy="8.7" r="3"/><path d="M13 14.6h.1M10 8.7h.01"/>`,
	"dot":      `<circle cx="10" cy="10" r="3"/>`,
	"down":     `<path d="m5.5 8 4.5 4.5L14.5 8"/>`,
	"download": `<path d="M10 3.3v9.2M6.2 9l3.8 3.8L13.8 9M4 16.3h12"/>`,
	"eject":    `<path d="M10 4.2 4.5 11.5h11zM4.5 15.3h11"/>`,
	"empty":    `<path d="M10 5v10M5 10h10"/>`,
	"file":     `<path d="M6 2.8h5.3l4.2 4.2v8.7c0 .9-.6 1.5-1.5 1.5H6c-.9 0-1.5-.6-1.5-1.5V4.3c0-.9.6-1.5 1.5-1.5zM7.5 10.5h5M7.5 13.5h3"/>`,
	"film":     `<rect x="2.9" y="3.7" width="14.2" height="12.6" rx="1.8"/><path d="m8.4 7.5 4.1 2.5-4.1 2.5z"/>`,
	"folder":   `<path d="M2.8 5.7c0-.9.6-1.5 1.5-1.5h3.3l1.9 2.2h6.2c.9 0 1.5.6 1.5 1.5v6.6c0 .9-.6 1.5-1.5 1.5H4.3c-.9 0-1.5-.6-1.5-1.5z"/>`,
	"forward":  `<path d="m8 5 5 5-5 5"/>`,
	"good":     `<circle cx="10" cy="10" r="7.2"/><path d="m7 10.3 2.1 2.1 4-4.5"/>`,
	"help":     `<circle cx="10" cy="10" r="7.2"/><path d="M7.9 8.2c.1-2.6 4.2-2.5 4.2 0 0 1.4-2.1 1.5-2.1 3M10 13.7v.1"/>`,
	"hide":     `<circle cx="10" cy="10" r="7"/><path d="M6.8 10h6.4"/>`,
	"home":     `<path d="M3.5 8.8 10 3.2l6.5 5.6v6.7a1.3 1.3 0 0 1-1.3 1.3H4.8a1.3 1.3 0 0 1-1.3-1.3zM7.5 13.5h5"/>`,
	"key":      `<circle cx="6.3" cy="10" r="3.4"/><path d="M9.7 10h7.6v3M14.2 10v2.2"/>`,
	"locked":   `<rect x="4.3" y="8.7" width="11.4" height="8" rx="1.8"/><path d="M6.8 8.7V6.5a3.2 3.2 0 0 1 6.4 0v2.2M10 12v1.5"/>`,
	"music":    `<path d="M7.8 14.3V5.2l8-1.7v9.2"/><circle cx="5.8" cy="14.4" r="2"/><circle cx="13.8" cy="12.8" r="2"/>`,
	"ok":       `<path d="m4.8 10.5 3.4 3.4 7-7.6"/>`,
	"paused":   `<path d="M7.3 5v10M12.7 5v10"/>`,
	"pen":      `<path d="m3.3 16.7.9-3.8 9.5-9.6 3 3-9.6 9.5zM11.7 5.4l2.9 2.9"/>`,
	"people":   `<circle cx="7.5" cy="7" r="2.6"/><circle cx="14.2" cy="8.2" r="1.9"/><path d="M2.8 16c.4-5 9-5 9.4 0M14 12.6c1.9 0 3.1 1.2 3.3 3.4"/>`,
	"phone":    `<rect x="5.5" y="2.7" width="9" height="14.6" rx="2"/><path d="M9 14.5h2"/>`,
	"photo":    `<rect x="2.9" y="3.7" width="14.2" height="12.6" rx="1.8"/><path d="m3.3 14.2 4.2-4.2 3.3 3.3 2.1-2.1 3.8 3.8M13 7.5v.1"/>`,
	"plug":     `<path d="M7.5 2.8v3.4M12.5 2.8v3.4M5.2 6.2h9.6v3a4.8 4.8 0 0 1-9.6 0zM10 14v3.3"/>`,
	"power":    `<path d="M10 3v6.5M6 5.3a6.3 6.3 0 1 0 8 0"/>`,
	"print":    `<path d="M5.8 7.5V3.3h8.4v4.2M5.8 14.2H3.3V7.5h13.4v6.7h-2.5M5.8 11.7h8.4v5H5.8z"/>`,
	"problem":  `<path d="M8.7 3.9a1.5 1.5 0 0 1 2.6 0l6 10.4a1.5 1.5 0 0 1-1.3 2.2H4a1.5 1.5 0 0 1-1.3-2.2zM10 7.8v3.2M10 13.6v.1"/>`,
	"restore":  `<path d="M7.2 4 3.7 7.5 7.2 11M4 7.5h7.7a4.3 4.3 0 0 1 0 8.6H8"/>`,
	"rewind":   `<path d="M9.6 5.4 3.3 10l6.3 4.6zM16.7 5.4 10.4 10l6.3 4.6z"/>`,
	"search":   `<circle cx="9" cy="9" r="5.4"/><path d="m13 13 3.7 3.7"/>`,
	"server":   `<rect x="3" y="3.5" width="14" height="13" rx="2.2"/><path d="M3 10h14M6 6.8h3M6 13.2h3M14 6.8h.1M14 13.2h.1"/>`,
	"settings": `<rect x="2.8" y="3.3" width="14.4" height="5.6" rx="2.8"/><rect x="2.8" y="11.1" width="14.4" height="5.6" rx="2.8"/><path d="M14 6.1h.3M5.7 13.9H6" stroke-width="2.2"/>`,
	"shield":   `<path d="M10 2.9 4.2 5v4.6c0 3.5 2.3 6.2 5.8 7.5 3.5-1.3 5.8-4 5.8-7.5V5zM7.5 10l1.8 1.8 3.4-3.5"/>`,
	"table":    `<rect x="3.2" y="3.7" width="13.6" height="12.6" rx="1.8"/><path d="M3.2 8h13.6M3.2 12.1h13.6M8 8v8.3"/>`,
	"trash":    `<path d="M3.7 5.8h12.6M8 3.2h4M5.2 5.8l.7 9.7c.1.8.6 1.3 1.4 1.3h5.4c.8 0 1.3-.5 1.4-1.3l.7-9.7"/>`,
	"waiting":  `<circle cx="10" cy="10" r="7.2"/><path d="M10 5.8V10l-3 1.8"/>`,
}

// icon renders the named icon, hidden from screen readers because it always accompanies text.
func icon(name string) (template.HTML, error) {
	// A RAW photo has the icon of a photo.
	body, ok := icons[strings.Replace(name, "raw", "photo", 1)]
	if !ok {
		return "", fmt.Errorf("no icon %q", name)
	}
	return `<svg class="icon" viewBox="0 0 20 20" aria-hidden="true" focusable="false">` + body + `</svg>`, nil
}

// shape returns the lines of the named icon, for use inside a larger drawing.
func shape(name string) template.HTML { return icons[name] }

// anyIcon is like icon but falls back to a neutral one if a flow asks for an unknown name.
func anyIcon(name string) (template.HTML, error) {
	if _, known := icons[name]; !known {
		name = "dot"
	}
	return icon(name)
}

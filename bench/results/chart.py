"""Draws comparison.svg from comparison.json: the durable writes that can be compared, in groups, on one scale."""
import json
from html import escape
from pathlib import Path
from statistics import median

CALLERS = 256
LEFT, LONGEST, WIDTH = 180, 500, 760
# A bar is its label, the beginning of its samples' `system`, and their `what`.
GROUPS = {
    "Three nodes, 10,000 Rust actors or keys": [
        ("Clinch, Rust client", "Clinch", "increments, 10,000 actors, Rust client"),
        ("Clinch, HTTP", "Clinch", "increments, 10,000 actors, HTTP"),
        ("Valkey", "Valkey", "increments, 10,000 keys"),
        ("etcd (puts)", "etcd", "puts, 10,000 keys"),
    ],
    "One node, 10,000 actors or objects, HTTP": [
        ("Clinch, Rust actors", "Clinch", "one node, increments, 10,000 actors, HTTP"),
        ("Restate", "Restate", "one node, increments, 10,000 objects, HTTP"),
    ],
    "100 TypeScript actors with the preload, HTTP": [
        ("Clinch, three nodes", "Clinch", "increments, 100 actors, HTTP, preload"),
        ("Rivet, one node", "Rivet", "increments, 100 actors, HTTP, preload"),
    ],
}

here = Path(__file__).parent
results = json.loads((here / "comparison.json").read_text("utf-8"))
samples = [s for s in results["samples"] if s["callers"] == CALLERS and "failure" not in s]

def rate(system, what):
    return median(s["rate"] for s in samples if s["system"].startswith(system) and s["what"] == what)

def text(x, y, words, attributes=""):
    return f'<text x="{x:.0f}" y="{y}" {attributes}>{escape(words)}</text>'

most = max(rate(*bar[1:]) for bars in GROUPS.values() for bar in bars)
y = 32
parts = [text(16, y, f"Durable increments per second, {CALLERS} callers", 'font-size="17" font-weight="bold"')]
for title, bars in GROUPS.items():
    y += 36
    parts.append(text(16, y, title, 'font-weight="bold"'))
    for value, label, system in sorted(((rate(*bar[1:]), *bar[:2]) for bar in bars), reverse=True):
        y += 24
        length, colour = value / most * LONGEST, "#c2410c" if system == "Clinch" else "#8c959f"
        parts.append(text(LEFT - 10, y, label, 'text-anchor="end"'))
        parts.append(f'<rect x="{LEFT}" y="{y - 14}" width="{length:.1f}" height="18" fill="{colour}"/>')
        parts.append(text(LEFT + length + 6, y, f"{value:,.0f}"))
machine = results["machine"].replace(" × ", " cores of an ")
parts.append(text(16, y + 32, f"Servers and callers share {machine}. {results['date']}", 'font-size="12"'))

# The background is opaque, because the theme of a page need not be that of the system.
head = f"""<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y + 48}" font-family="sans-serif" font-size="14" fill="#1f2328" role="img">
<rect width="100%" height="100%" rx="6" fill="#f6f8fa"/>"""
(here / "comparison.svg").write_text("\n".join([head, *parts, "</svg>\n"]), "utf-8")

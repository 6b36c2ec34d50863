"""Reads the alert rules. As a program, checks that each alert has a runbook that exists, and a row in the manual."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TEXT = (ROOT / "packaging/prometheus/alerts.yml").read_text()
# The text of each alert, by its name without the prefix.
ALERTS = dict(re.findall(r"- alert: Meshstore(\w+)\n(.*?)(?=\n\n|\Z)", TEXT, re.DOTALL))
# The settings of the test clusters that the rules depend on.
BACKUP_EVERY_S = 5
KEEP_ENTRIES = 200


def shortened() -> str:
    """The rules with all durations 60 times shorter, but `for` at least 1 s and ranges at least 30 s."""

    def shorten(least: int, found: re.Match[str]) -> str:
        seconds = int(found[1]) * {"s": 1, "m": 60, "h": 3600, "d": 86400}[found[2]]
        return f"{max(seconds // 60, least)}s"

    text = re.sub(r"(?<=for: )(\d+)([smhd])", lambda found: shorten(1, found), TEXT)
    text = re.sub(r"(?<=\[)(\d+)([smhd])(?=\])", lambda found: shorten(30, found), text)
    text = text.replace("interval: 15s", "interval: 500ms")
    text = text.replace("vector(86400)", f"vector({BACKUP_EVERY_S})")
    text = text.replace("vector(900)", "vector(15)")
    text = text.replace("vector(600)", "vector(10)")
    return text.replace("vector(50000)", f"vector({KEEP_ENTRIES})")


def resolves(link: str) -> bool:
    path, _, anchor = link.partition("#")
    if not (ROOT / path).is_file():
        return False
    headings = re.findall(r"^#+ (.*)", (ROOT / path).read_text(), re.MULTILINE)
    return not anchor or anchor in [re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings]


def main() -> None:
    assert len(ALERTS) == TEXT.count("- alert:")
    assert not resolves("docs/reference/alerts.md#no-such-heading")
    manual = (ROOT / "docs/reference/alerts.md").read_text()
    assert set(re.findall(r"^\| \[`Meshstore(\w+)`", manual, re.MULTILINE)) == set(ALERTS)
    for name, text in ALERTS.items():
        fields = dict(re.findall(r"\b(runbook|severity|for): ([^\s}]+)", text))
        assert resolves(fields["runbook"]), f"{name}: there is no {fields['runbook']}"
        link = fields["runbook"].removeprefix("docs/reference/alerts.md").replace("docs/", "../")
        row = f"| [`Meshstore{name}`]({link}) | {fields['severity']} | {fields.get('for', 'at once')} |"
        assert row in manual, f"docs/reference/alerts.md lacks {row}"


if __name__ == "__main__":
    main()

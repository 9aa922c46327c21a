"""Writes the table of time zones for both libraries: python3 tools/time_zones.py DIRECTORY

DIRECTORY has the compiled files of the IANA database, as `zoneinfo` in the Python package tzdata does.
"""

import re
import struct
import sys
from pathlib import Path

ROOT = Path(__file__).parent.parent
# Schedules look ahead, so the changes before 2026 are left out.
FIRST_SECOND = 1_767_225_600
NAME = r"(?:<[^>]+>|[A-Za-z]+)"
TIME = r"[-+]?[\d:]+"
CHANGE = rf",M(\d+)\.(\d)\.(\d)(?:/({TIME}))?"
RULE = re.compile(rf"{NAME}({TIME})(?:{NAME}({TIME})?{CHANGE}{CHANGE})?")
HEAD = """\
The time zones of the IANA database {version}, which is in the public domain.
tools/time_zones.py writes this file, and docs/internals/module-abi.md, "Schedules", explains it.
"""


def minutes(text: str) -> int:
    hours, _, rest = text.lstrip("+-").partition(":")
    return (60 * int(hours) + int(rest or 0)) * (-1 if text.startswith("-") else 1)


def parse_rule(text: str) -> tuple[int, list[int]]:
    """Returns the standard offset and the yearly changes of a POSIX rule, which counts westwards."""
    match = RULE.fullmatch(text)
    if not match:
        raise ValueError(f"the table cannot hold the rule {text}")
    standard = -minutes(match[1])
    if not match[3]:
        return standard, []
    summer = -minutes(match[2]) if match[2] else standard + 60
    changes = []
    for group, offset in [(3, standard), (7, summer)]:
        day = [int(match[group + at]) for at in range(3)]
        changes.append([*day, minutes(match[group + 3] or "2") - offset, offset])
    return standard, [number for change in sorted(changes) for number in change]


def dated_changes(file: bytes) -> list[int]:
    """Reads the second block of a TZif file (RFC 8536). Returns each change with the offset before it."""
    start = file.index(b"TZif", 4) + 44
    count, kinds = struct.unpack_from(">2l", file, start - 12)
    times = struct.unpack_from(f">{count}q", file, start)
    types = file[start + 8 * count : start + 9 * count]
    offsets = [struct.unpack_from(">l", file, start + 9 * count + 6 * at)[0] for at in range(kinds)]
    changes = []
    for time, before in zip(times, [0, *types], strict=False):
        if time >= FIRST_SECOND:
            changes += [time // 60, offsets[before] // 60]
    return changes


def table(directory: Path) -> str:
    names: dict[str, list[str]] = {}
    for path in sorted(directory.rglob("*")):
        file = path.read_bytes() if path.is_file() else b""
        if not file.startswith(b"TZif") or path.name == "Factory":
            continue
        standard, yearly = parse_rule(file.split(b"\n")[-2].decode())
        parts = [[standard], yearly, dated_changes(file)]
        rules = "|".join(" ".join(map(str, part)) for part in parts)
        names.setdefault(rules, []).append(str(path.relative_to(directory)))
    return "".join(f"{rules}|{' '.join(zones)}\n" for rules, zones in sorted(names.items()))


def main() -> None:
    directory = Path(sys.argv[1])
    version = (directory / "tzdata.zi").read_text().split()[2]
    head = HEAD.format(version=version).splitlines(keepends=True)
    zones = table(directory)
    rust = "".join(f"# {line}" for line in head) + zones
    (ROOT / "guest-sdk/macros/src/time_zones.txt").write_text(rust)
    typescript = "".join(f"// {line}" for line in head) + f"\nexport const TIME_ZONES = `\n{zones}`;\n"
    (ROOT / "guest-js/sdk/store/time-zone-table.ts").write_text(typescript)


if __name__ == "__main__":
    main()

# Counts the tests in a part's log. Prints "PASSED FAILED SKIPPED".

# Cargo and the system tests: "test result: ok. 5 passed; 0 failed; 1 ignored; ..."
/^test result:/ {
    for (i = 3; i < NF; i++) {
        if ($(i + 1) ~ /^passed/) passed += $i
        if ($(i + 1) ~ /^failed/) failed += $i
        if ($(i + 1) ~ /^ignored/) skipped += $i
    }
}

# The client suites: "RESULT: PASS: 68 of 68 tests passed"
/^RESULT: (PASS|FAIL): [0-9]+ of [0-9]+ / {
    passed += $3
    failed += $5 - $3
}

# archive.sh and serves.sh: "ok: DESCRIPTION"
/^ok: / { passed++ }

# archive.sh: "SKIPPED: SCRIPT: REASON"
/^SKIPPED: / { skipped++ }

END { print passed + 0, failed + 0, skipped + 0 }

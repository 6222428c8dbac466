//! The wire format of pigpiod's requests, responses and notification reports. All integers are
//! little-endian.
//!
//! ```text
//!   request   command u32, p1 u32, p2 u32, length of the extension that follows u32
//!   response  command, p1, p2, result i32; a negative result is an error
//!   report    sequence u16, flags u16, tick u32, levels u32
//! ```
//!
//! `p1` and `p2` are the command's parameters. An *extension* holds any further parameters. A
//! report has the time in microseconds (`tick`), and one bit for each GPIO line (`levels`).

/// The maximum length of an extension. All supported commands have shorter extensions.
pub(super) const EXTENSION_MAX: u32 = 4096;

/// The highest command number that pigpio defines.
const COMMAND_MAX: u32 = 119;

pub(super) const REQUEST_BYTES: usize = 16;
const REPORT_BYTES: usize = 12;

/// The number of lines that pigpio supports.
const LINES: u32 = 54;

/// The number of "user GPIOs": the lines that programs may use, and that reports have bits for.
pub(super) const USER_LINES: u32 = 32;

/// Returns true if a bit mask includes `line`, which must be below `USER_LINES`.
pub(super) fn has_line(mask: u32, line: u32) -> bool {
    (mask >> line) & 1 == 1
}

/// The commands that Solder knows. Bank 1 holds lines 0 to 31, and bank 2 holds the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opcode {
    SetMode,
    GetMode,
    SetPull,
    Read,
    Write,
    SetDutyCycle,
    SetRange,
    SetFrequency,
    SetServo,
    SetWatchdog,
    ReadBank1,
    ReadBank2,
    ClearBank1,
    ClearBank2,
    SetBank1,
    SetBank2,
    GetTick,
    GetHardwareRevision,
    BeginNotifications,
    PauseNotifications,
    CloseNotifications,
    GetRange,
    GetFrequency,
    GetRealRange,
    GetVersion,
    Trigger,
    GetDutyCycle,
    GetServo,
    SetGlitchFilter,
    SetNoiseFilter,
    OpenNotifications,
}

impl Opcode {
    /// Checks the first parameter of the commands in which it is a line number.
    pub(super) fn check_line(self, line: u32) -> Result<(), i32> {
        match self {
            Opcode::SetMode | Opcode::GetMode | Opcode::SetPull | Opcode::Read | Opcode::Write
                if line >= LINES =>
            {
                Err(errors::BAD_GPIO)
            }
            Opcode::SetDutyCycle
            | Opcode::SetRange
            | Opcode::SetFrequency
            | Opcode::SetServo
            | Opcode::SetWatchdog
            | Opcode::GetRange
            | Opcode::GetFrequency
            | Opcode::GetRealRange
            | Opcode::Trigger
            | Opcode::GetDutyCycle
            | Opcode::GetServo
            | Opcode::SetGlitchFilter
            | Opcode::SetNoiseFilter
                if line >= USER_LINES =>
            {
                Err(errors::BAD_USER_GPIO)
            }
            _ => Ok(()),
        }
    }
}

/// pigpio's error codes. They have the names from `pigpio.h`, without the prefix `PI_`.
pub(super) mod errors {
    pub(in crate::pigpio) const BAD_USER_GPIO: i32 = -2;
    pub(in crate::pigpio) const BAD_GPIO: i32 = -3;
    pub(in crate::pigpio) const BAD_MODE: i32 = -4;
    pub(in crate::pigpio) const BAD_LEVEL: i32 = -5;
    pub(in crate::pigpio) const BAD_PUD: i32 = -6;
    pub(in crate::pigpio) const BAD_PULSEWIDTH: i32 = -7;
    pub(in crate::pigpio) const BAD_DUTYCYCLE: i32 = -8;
    pub(in crate::pigpio) const BAD_WDOG_TIMEOUT: i32 = -15;
    pub(in crate::pigpio) const BAD_DUTYRANGE: i32 = -21;
    pub(in crate::pigpio) const NO_HANDLE: i32 = -24;
    pub(in crate::pigpio) const BAD_HANDLE: i32 = -25;
    pub(in crate::pigpio) const NOT_PERMITTED: i32 = -41;
    pub(in crate::pigpio) const UNKNOWN_COMMAND: i32 = -88;
    pub(in crate::pigpio) const NOT_PWM_GPIO: i32 = -92;
    pub(in crate::pigpio) const NOT_SERVO_GPIO: i32 = -93;
    pub(in crate::pigpio) const BAD_FILTER: i32 = -125;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PigpioRequest {
    command: u32,
    pub(super) p1: u32,
    pub(super) p2: u32,
    /// The length of the data that follows the request.
    pub(super) extension_bytes: u32,
}

impl PigpioRequest {
    /// Returns `None` if the bytes are not a pigpio request.
    pub(super) fn parse(bytes: &[u8; REQUEST_BYTES]) -> Option<PigpioRequest> {
        let (words, _) = bytes.as_chunks();
        let request = PigpioRequest {
            command: u32::from_le_bytes(words[0]),
            p1: u32::from_le_bytes(words[1]),
            p2: u32::from_le_bytes(words[2]),
            extension_bytes: u32::from_le_bytes(words[3]),
        };

        if request.command > COMMAND_MAX || request.extension_bytes > EXTENSION_MAX {
            return None;
        }
        Some(request)
    }

    /// Returns `None` for a command that Solder does not serve. The comments give the names from
    /// `pigpio.h`.
    pub(super) fn opcode(&self) -> Option<Opcode> {
        Some(match self.command {
            0 => Opcode::SetMode,              // MODES
            1 => Opcode::GetMode,              // MODEG
            2 => Opcode::SetPull,              // PUD
            3 => Opcode::Read,                 // READ
            4 => Opcode::Write,                // WRITE
            5 => Opcode::SetDutyCycle,         // PWM
            6 => Opcode::SetRange,             // PRS
            7 => Opcode::SetFrequency,         // PFS
            8 => Opcode::SetServo,             // SERVO
            9 => Opcode::SetWatchdog,          // WDOG
            10 => Opcode::ReadBank1,           // BR1
            11 => Opcode::ReadBank2,           // BR2
            12 => Opcode::ClearBank1,          // BC1
            13 => Opcode::ClearBank2,          // BC2
            14 => Opcode::SetBank1,            // BS1
            15 => Opcode::SetBank2,            // BS2
            16 => Opcode::GetTick,             // TICK
            17 => Opcode::GetHardwareRevision, // HWVER
            19 => Opcode::BeginNotifications,  // NB
            20 => Opcode::PauseNotifications,  // NP
            21 => Opcode::CloseNotifications,  // NC
            22 => Opcode::GetRange,            // PRG
            23 => Opcode::GetFrequency,        // PFG
            24 => Opcode::GetRealRange,        // PRRG
            26 => Opcode::GetVersion,          // PIGPV
            37 => Opcode::Trigger,             // TRIG
            83 => Opcode::GetDutyCycle,        // GDC
            84 => Opcode::GetServo,            // GPW
            97 => Opcode::SetGlitchFilter,     // FG
            98 => Opcode::SetNoiseFilter,      // FN
            99 => Opcode::OpenNotifications,   // NOIB
            _ => return None,
        })
    }

    /// Encodes the response to this request.
    pub(super) fn response(&self, result: i32) -> [u8; REQUEST_BYTES] {
        let mut bytes = [0; REQUEST_BYTES];
        bytes[0..4].copy_from_slice(&self.command.to_le_bytes());
        bytes[4..8].copy_from_slice(&self.p1.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.p2.to_le_bytes());
        bytes[12..16].copy_from_slice(&result.to_le_bytes());
        bytes
    }
}

/// A report without its sequence number, which differs from client to client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Notification {
    pub(super) flags: u16,
    pub(super) tick: u32,
    pub(super) levels: u32,
}

impl Notification {
    /// The flags of a report of changed levels.
    pub(super) const LEVELS: u16 = 0;

    /// The flag of a watchdog report. The five bits below it hold the line number.
    const WATCHDOG: u16 = 1 << 5;

    /// The flag of a keep-alive report, which is sent after a minute without reports.
    pub(super) const KEEP_ALIVE: u16 = 1 << 6;

    /// Returns the flags of a report that says that this line's watchdog has timed out.
    pub(super) fn watchdog_flags(line: u32) -> u16 {
        Self::WATCHDOG | (line % USER_LINES) as u16
    }

    pub(super) fn encode(&self, sequence: u16) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(REPORT_BYTES);
        bytes.extend(sequence.to_le_bytes());
        bytes.extend(self.flags.to_le_bytes());
        bytes.extend(self.tick.to_le_bytes());
        bytes.extend(self.levels.to_le_bytes());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_request_and_encodes_its_response() {
        let bytes = [4, 0, 0, 0, 17, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];

        let request = PigpioRequest::parse(&bytes).expect("a write");

        assert_eq!(request.opcode(), Some(Opcode::Write));
        assert_eq!(request, PigpioRequest { command: 4, p1: 17, p2: 1, extension_bytes: 0 });
        assert_eq!(
            request.response(-3),
            [4, 0, 0, 0, 17, 0, 0, 0, 1, 0, 0, 0, 0xfd, 0xff, 0xff, 0xff]
        );
    }

    #[test]
    fn rejects_http_and_oversized_extensions() {
        assert_eq!(PigpioRequest::parse(b"POST / HTTP/1.1\r"), None);
        assert_eq!(PigpioRequest::parse(b"GET /kv/a HTTP/1"), None);

        // No other request of a health check is valid either. The last starts a TLS handshake.
        for start in [b"HEAD", b"POST", b"OPTI", b"\x16\x03\x01\x00"] {
            let mut bytes = [0; REQUEST_BYTES];
            bytes[..start.len()].copy_from_slice(start);
            assert_eq!(PigpioRequest::parse(&bytes), None);
        }

        let long = [4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 16, 0, 0];
        assert_eq!(PigpioRequest::parse(&long), None);
    }

    #[test]
    fn encodes_a_watchdog_report() {
        let report =
            Notification { flags: Notification::watchdog_flags(17), tick: 1, levels: 1 << 17 };

        assert_eq!(report.encode(258), [2, 1, 49, 0, 1, 0, 0, 0, 0, 0, 2, 0]);
    }
}

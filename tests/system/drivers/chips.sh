# shellcheck shell=bash
# Tests of I2C chips. The drivers are real, and each test plays the chip by using its registers.
#
# guest.sh sources this file in an emulated PC, and runs each test_ function with no configuration and no chips. The
# kernel module i2c-stub provides plain memory as the registers at each address. The helpers are in support.sh:
# `add_chip` binds a driver to an address, `start_solder` takes the config file as its input, and `state` prints a
# device's state. `expect OUTPUT COMMAND...` checks a command's output once, and `eventually` retries. After the values
# of `write_register ADDRESS REGISTER`, `w` means a 16-bit word, and `i` means consecutive registers.
#
# The PCF8574 and MCP23017 are GPIO expanders, the PCA9685 is a PWM controller, the ADS1015 and ADS1115 are ADCs, and
# the BME680 is an air sensor. In the config file, "0-0020:3" means pin 3 of the chip at address 0x20 on bus 0.

# set_pcf8574_pins BYTE: sets the levels of the eight pins, one per bit. A PCF8574 has no registers. i2c-stub answers
# each read with its next register, so fill them all.
set_pcf8574_pins() {
    local first block=()
    for _ in {1..16}; do
        block+=("$1")
    done

    for first in {0..255..16}; do
        write_register 0x20 "$first" "${block[@]}" i
    done
}

# Prints the last byte that the driver has sent, which the trace shows as an SMBus command.
pcf8574_latch() { traced_events | sed -n 's/.* c=\([0-9a-f]*\) BYTE .*/0x\1/p' | tail -n 1; }

test_pcf8574_input_works_without_an_interrupt() {
    set_pcf8574_pins 0xff
    add_chip pcf8574 0x20
    start_solder <<END
[devices.button]
line = "0-0020:3"
active-low = true
debounce = "50ms"
END
    eventually off state button

    # Pin 3 goes low.
    set_pcf8574_pins 0xf7
    eventually on state button

    set_pcf8574_pins 0xff
    eventually off state button
}

test_pcf8574_output_switches_only_its_pin() {
    add_chip pcf8574 0x20
    start_trace 'addr == 0x20' smbus/smbus_write
    start_solder <<END
[devices.relay]
line = "0-0020:1"
active-low = true
failsafe = "off"
END
    # The relay is active-low, so off means that all eight pins are high.
    eventually off state relay
    expect 0xff pcf8574_latch

    set_output relay on
    # Only pin 1 is low.
    expect 0xfd pcf8574_latch

    systemctl stop solder
    expect 0xff pcf8574_latch
}

test_mcp23017_works_without_an_interrupt() {
    # The chip's registers IODIR, GPIO and OLAT, with one bit per pin. After power-on, all pins are inputs.
    local directions=0x00 pins=0x12 latch=0x14
    write_register 0x21 "$directions" 0xffff w
    add_chip mcp23017 0x21
    start_solder <<END
[devices.button]
line = "0-0021:3"

[devices.relay]
line = "0-0021:8"
direction = "output"
END
    eventually off state button

    # Bit 3 is the button's pin. Below, bit 8 (0x0100) is the relay's pin.
    write_register 0x21 "$pins" 0x0008 w
    eventually on state button

    set_output relay on
    expect 0x0100 read_register 0x21 "$latch" w
}

add_pca9685() {
    write_register 0x40 0xfe 0x1e # The prescaler's value after power-on.
    add_chip pca9685 0x40
}

# pca9685_pulse CHANNEL: prints the pulse length in 4096ths of the period.
# Each channel has four registers. Registers 8 and 9 hold the time at which the pulse of channel 0 ends.
pca9685_pulse() {
    local low high register=$((8 + 4 * $1))
    low=$(read_register 0x40 "$register")
    high=$(read_register 0x40 $((register + 1)))
    echo $((high << 8 | low))
}

# servos CHANNEL...: prints the definitions of the devices servo0, servo1 and so on.
servos() {
    local channel
    for channel; do
        echo "[devices.servo$channel]"
        echo "pwm = \"0-0040:$channel\""
        echo 'shortest-pulse = "1ms"'
        echo 'longest-pulse = "2ms"'
    done
}

# The levels 50% and 100% give pulses of 1.5 ms and 2 ms. In 4096ths of the 20 ms period, these are 307.2 and 409.6.
# The driver rounds up.
pulse_at_half=308
pulse_at_full=410

test_pca9685_drives_two_servos_before_and_after_a_crash() {
    add_pca9685
    servos 0 1 | start_solder
    eventually off state servo0
    eventually off state servo1

    set_output servo0 50%
    set_output servo1 100%
    expect "$pulse_at_half" pca9685_pulse 0
    expect "$pulse_at_full" pca9685_pulse 1

    # A killed server leaves its PWM channels exported in sysfs. The new server must be able to use them anyway.
    kill -KILL "$(server_pid)"
    systemctl restart solder
    eventually '' set_output servo1 50%
    expect "$pulse_at_half" pca9685_pulse 1
}

test_pca9685_gains_fifteen_servos_without_disturbing_the_first() {
    local channel
    add_pca9685
    servos 0 | start_solder
    eventually off state servo0
    set_output servo0 50%

    # Trace writes to the registers of channel 0 (6 to 9) and of the whole chip (0 to 5, and from 0xfa). There must be
    # none. The trace calls the register number `command`.
    start_trace 'command < 0x0a || command >= 0xfa' smbus/smbus_write
    servos {1..15} >/etc/solder/conf.d/servos.toml
    systemctl reload solder
    for channel in {1..15}; do
        eventually off state "servo$channel"
    done

    set_output servo15 100%
    expect "$pulse_at_full" pca9685_pulse 15
    expect "$pulse_at_half" pca9685_pulse 0
    expect '' traced_events
}

test_ads1015_and_ads1115_are_found_by_their_own_names() {
    # Register 0 holds the result, where 0x8000 would be the full range of 2.048 V. The chip sends the high byte first,
    # and SMBus the low byte, so the driver reads these words as 0x4000 and 0x2000: a half and a quarter of the range.
    write_register 0x48 0 0x0040 w
    write_register 0x49 0 0x0020 w
    add_chip ads1015 0x48
    add_chip ads1115 0x49
    start_solder <<END
[devices.battery]
sensor = "ads1015@0-0048/voltage0"

[devices.soil]
sensor = "ads1115/voltage0"
END

    eventually '1.024 V' state battery
    eventually '0.512 V' state soil
}

test_bme680_reports_in_the_documented_units() {
    write_register 0x76 0xd0 0x61 # The chip's ID.
    write_register 0x76 0x1d 0x80 # A measurement is ready.

    # One calibration factor and one raw value for each quantity. All other factors are zero.
    write_register 0x76 0x8b 0x08
    write_register 0x76 0x22 0xc8 # 20 °C
    write_register 0x76 0x8f 0x80
    write_register 0x76 0x1f 0x80 # 100 kPa
    write_register 0x76 0xe1 0x40
    write_register 0x76 0x25 0x2d 0x80 i # 45.5 %

    add_chip bme680 0x76
    start_solder <<END
[devices.temperature]
sensor = "bme680/temperature"

[devices.pressure]
sensor = "bme680/pressure"

[devices.humidity]
sensor = "bme680/humidity"
END

    eventually '20 °C' state temperature
    eventually '100 kPa' state pressure
    eventually '45.5 %' state humidity
}

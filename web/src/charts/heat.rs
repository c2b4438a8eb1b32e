//! Heat-maps: an image with one pixel for each cell, which the browser makes larger.

use png::{BitDepth, ColorType, Encoder};

/// Colours from little to much: dark blue over green to yellow, each brighter than the one before, so that they can be told apart
/// without seeing colours.
const SCALE: [[u8; 3]; 5] = [[68, 1, 84], [59, 82, 139], [33, 145, 140], [94, 201, 98], [253, 231, 37]];
/// Colours in the palette; one more, transparent, is for what is not known.
const COLOURS: u8 = 64;

/// The palette: red, green and blue of each colour.
fn palette() -> Vec<u8> {
    let steps = SCALE.len() - 1;
    let colour = |number: u8| {
        let at = f32::from(number) / f32::from(COLOURS - 1) * steps as f32;
        let first = (at as usize).min(steps - 1);
        let part = at - first as f32;
        let mix =
            |(one, other): (&u8, &u8)| (f32::from(*one) * (1.0 - part) + f32::from(*other) * part) as u8;
        SCALE[first].iter().zip(&SCALE[first + 1]).map(mix).collect::<Vec<u8>>()
    };
    (0..COLOURS).flat_map(colour).chain([0, 0, 0]).collect()
}

/// The image of some rows of equal length. The brightest cell has the greatest value.
///
/// # Errors
/// When there are no cells.
pub fn image(rows: &[Vec<f32>]) -> Result<Vec<u8>, png::EncodingError> {
    let width = rows.first().map_or(0, Vec::len);
    let most = rows.iter().flatten().copied().filter(|value| value.is_finite()).fold(0.0, f32::max);
    let cell = |value: &f32| match value {
        value if !value.is_finite() => COLOURS,
        // The root: a tenth of the most is still seen.
        value if most > 0.0 => ((value / most).max(0.0).sqrt() * f32::from(COLOURS - 1)) as u8,
        _ => 0,
    };
    let pixels: Vec<u8> = rows.iter().flatten().map(cell).collect();
    let mut bytes = Vec::new();
    let mut encoder = Encoder::new(&mut bytes, width as u32, rows.len() as u32);
    encoder.set_color(ColorType::Indexed);
    encoder.set_depth(BitDepth::Eight);
    encoder.set_palette(palette());
    let mut opacity = vec![255; COLOURS.into()];
    opacity.push(0);
    encoder.set_trns(opacity);
    encoder.write_header()?.write_image_data(&pixels)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_pixels() {
        let bytes = image(&[vec![0.0, 4.0], vec![1.0, f32::NAN]]).unwrap();
        let mut decoder = png::Decoder::new(std::io::Cursor::new(bytes));
        decoder.set_transformations(png::Transformations::IDENTITY);
        let mut reader = decoder.read_info().unwrap();
        let mut pixels = vec![0; reader.output_buffer_size().unwrap()];
        reader.next_frame(&mut pixels).unwrap();
        assert_eq!(pixels, [0, 63, 31, 64]);
        assert!(image(&[]).is_err());
    }
}

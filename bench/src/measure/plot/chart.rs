//! Draws panels of lines as one SVG image, with a title, a shared legend and a footer.
//!
//! The image has its own white background, so that it reads the same on light and dark pages.

use plotters::{
    coord::Shift,
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

use super::axis::Axis;

/// Sizes, in pixels.
const WIDTH: i32 = 900;
const MARGIN: i32 = 20;
const TITLE_HEIGHT: i32 = 48;
const LINE_HEIGHT: i32 = 20;
const PANEL_HEIGHT: i32 = 330;
const LEGEND_MARK_WIDTH: i32 = 30;
/// A generous mean width of a character of the legend; the viewer chooses the font.
const CHARACTER_WIDTH: i32 = 8;
const PANELS_PER_ROW: usize = 2;

const TEXT: RGBColor = RGBColor(31, 35, 40);
const MUTED: RGBColor = RGBColor(89, 99, 110);
const GRID: RGBColor = RGBColor(225, 228, 232);
/// The first six are from Okabe and Ito's palette, which colour-blind readers can tell apart.
const COLOURS: [RGBColor; 16] = [
    RGBColor(0, 114, 178),
    RGBColor(0, 158, 115),
    RGBColor(230, 159, 0),
    RGBColor(213, 94, 0),
    RGBColor(204, 121, 167),
    RGBColor(86, 180, 233),
    RGBColor(0, 0, 0),
    RGBColor(110, 60, 170),
    RGBColor(140, 140, 140),
    RGBColor(130, 80, 30),
    RGBColor(160, 190, 40),
    RGBColor(150, 0, 60),
    RGBColor(20, 30, 130),
    RGBColor(240, 30, 160),
    RGBColor(0, 90, 40),
    RGBColor(0, 205, 200),
];

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn = Result<(), DrawingAreaErrorKind<std::io::Error>>;

/// One image.
#[derive(Clone, Debug)]
pub struct Chart {
    pub(super) title: String,
    pub(super) panels: Vec<Panel>,
    /// Lines that say how and where the figures were measured.
    pub(super) footer: Vec<String>,
}

/// One pair of axes.
#[derive(Clone, Debug)]
pub struct Panel {
    pub title: String,
    pub x: Axis,
    pub y: Axis,
    pub series: Vec<Series>,
}

/// One line. Series of the same name have the same colour in all panels.
#[derive(Clone, Debug)]
pub struct Series {
    pub name: String,
    pub points: Vec<(f64, f64)>,
    /// Text beside each point; empty for none.
    pub labels: Vec<String>,
}

impl Chart {
    /// The SVG document.
    pub fn svg(&self) -> String {
        let mut svg = String::new();
        self.draw(&mut svg)
            .expect("drawing into a string cannot fail");
        svg
    }

    fn draw(&self, svg: &mut String) -> Drawn {
        let mut names: Vec<&str> = Vec::new();
        for series in self.panels.iter().flat_map(|panel| &panel.series) {
            if !names.contains(&series.name.as_str()) {
                names.push(&series.name);
            }
        }
        let legend = legend_positions(&names);
        let top = legend.last().map_or(TITLE_HEIGHT, |(_, y)| y + LINE_HEIGHT);
        let rows = self.panels.len().div_ceil(PANELS_PER_ROW);
        let bottom = top + rows as i32 * PANEL_HEIGHT;
        let height = bottom + self.footer.len() as i32 * LINE_HEIGHT + MARGIN;
        let root = SVGBackend::with_string(svg, (WIDTH as u32, height as u32)).into_drawing_area();
        root.fill(&WHITE)?;
        root.draw_text(&self.title, &font(23, &TEXT), (MARGIN, TITLE_HEIGHT / 2))?;
        for (at, (name, &(x, y))) in names.iter().zip(&legend).enumerate() {
            let line = vec![(x, y), (x + 22, y)];
            root.draw(&PathElement::new(line, colour(at).stroke_width(2)))?;
            root.draw(&Circle::new((x + 11, y), 3, colour(at).filled()))?;
            root.draw_text(name, &font(16, &TEXT), (x + LEGEND_MARK_WIDTH, y))?;
        }
        let body = root.margin(top, height - bottom, 0, 0);
        let areas = body.split_evenly((rows, self.panels.len().min(PANELS_PER_ROW)));
        for (panel, area) in self.panels.iter().zip(&areas) {
            panel.draw(area, &names)?;
        }
        for (at, line) in self.footer.iter().enumerate() {
            let y = bottom + at as i32 * LINE_HEIGHT + MARGIN / 2;
            root.draw_text(line, &font(14, &MUTED), (MARGIN, y))?;
        }
        root.present()
    }
}

impl Panel {
    fn draw(&self, area: &Area<'_>, names: &[&str]) -> Drawn {
        let mut chart = ChartBuilder::on(area)
            .caption(&self.title, ("sans-serif", 17, &TEXT))
            .margin(10)
            .margin_right(MARGIN + 10)
            .x_label_area_size(42)
            .y_label_area_size(if self.y.has_categories { 220 } else { 58 })
            .build_cartesian_2d(self.x.clone(), self.y.clone())?;
        chart
            .configure_mesh()
            .bold_line_style(GRID)
            .axis_style(MUTED)
            .label_style(("sans-serif", 14, &MUTED))
            .axis_desc_style(("sans-serif", 15, &TEXT))
            .x_desc(&self.x.title)
            .y_desc(&self.y.title)
            .x_label_formatter(&|x| self.x.label(*x))
            .y_label_formatter(&|y| self.y.label(*y))
            .draw()?;
        let area = chart.plotting_area();
        for series in &self.series {
            let at = names.iter().position(|name| *name == series.name);
            let colour = colour(at.expect("the legend names every series"));
            if !self.y.has_categories {
                area.draw(&PathElement::new(
                    series.points.clone(),
                    colour.stroke_width(2),
                ))?;
            }
            let radius = if self.y.has_categories { 5 } else { 3 };
            for &point in &series.points {
                area.draw(&Circle::new(point, radius, colour.filled()))?;
            }
            for (&point, label) in series.points.iter().zip(&series.labels) {
                let text = Text::new(label.clone(), (5, 8), font(12, &colour));
                area.draw(&(EmptyElement::at(point) + text))?;
            }
        }
        Ok(())
    }
}

/// Where each entry of the legend begins. Entries follow each other, and wrap at the right margin.
fn legend_positions(names: &[&str]) -> Vec<(i32, i32)> {
    let (mut x, mut y) = (MARGIN, TITLE_HEIGHT + LINE_HEIGHT / 2);
    let place = |name: &&str| {
        let width = LEGEND_MARK_WIDTH + name.chars().count() as i32 * CHARACTER_WIDTH + MARGIN;
        if x > MARGIN && x + width > WIDTH {
            (x, y) = (MARGIN, y + LINE_HEIGHT);
        }
        x += width;
        (x - width, y)
    };
    names.iter().map(place).collect()
}

fn colour(series: usize) -> RGBColor {
    COLOURS[series % COLOURS.len()]
}

fn font(size: i32, colour: &RGBColor) -> TextStyle<'static> {
    let style = ("sans-serif", size).into_font().color(colour);
    style.pos(Pos::new(HPos::Left, VPos::Center))
}
